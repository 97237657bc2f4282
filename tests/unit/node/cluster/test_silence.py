# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's listening for corosync's joins."""

from __future__ import annotations

import fcntl
import resource
import socket

from ssi.common import totem
from ssi.node.cluster import silence


def test_a_daemon_with_a_thousand_descriptors_hears_joins():
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
    sender, low = socket.socketpair(type=socket.SOCK_DGRAM)
    with sender, low, socket.socket(fileno=fcntl.fcntl(low, fcntl.F_DUPFD, 1024)) as high:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        sender.send(join := totem._JOIN.pack(totem._KIND, 2, 0, 2, 0, 0, 4))
        assert silence._listen(high) == {2: join}

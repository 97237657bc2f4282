# SPDX-License-Identifier: GPL-2.0-or-later
"""The build notices a corosync that lacks the nodes' transport."""

import pytest

from ssi.common.errors import BuildError
from ssi.host.build.ramdisk import check_corosync


def test_only_a_corosync_without_udp_is_refused():
    check_corosync("Built-in features: dbus monitoring watchdog pie relro bindnow")
    check_corosync("Built-in features: unencrypted udpu pie relro bindnow")
    with pytest.raises(BuildError, match="without the UDP transport"):
        check_corosync("Built-in features: without_udpu pie relro bindnow")

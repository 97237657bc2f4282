# SPDX-License-Identifier: GPL-2.0-or-later
"""`bmc.py PORT SOCKET`: pyghmi's IPMI server as the power switch of a QEMU with this monitor."""

import contextlib
import socket
import sys

from pyghmi.ipmi.bmc import Bmc  # type: ignore[import-untyped]


class Switch(Bmc):  # type: ignore[misc]
    def get_power_state(self):
        with socket.socket(socket.AF_UNIX) as monitor:
            return "off" if monitor.connect_ex(sys.argv[2]) else "on"

    def power_off(self):
        with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as monitor:
            monitor.connect(sys.argv[2])
            monitor.sendall(b"quit\n")
            while monitor.recv(4096):
                pass


Switch({"admin": "secret"}, port=int(sys.argv[1]), address="::ffff:127.0.0.1").listen()

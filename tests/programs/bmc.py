# SPDX-License-Identifier: GPL-2.0-or-later
"""`bmc.py ipmi|redfish PORT SOCKET`: the power switch of a QEMU with this monitor.

pyghmi is the IPMI server, and OpenStack's sushy-tools is the Redfish server.
"""

import contextlib
import logging
import socket
import subprocess
import sys

KIND, PORT, MONITOR = sys.argv[1:]


def read_power(*_):
    with socket.socket(socket.AF_UNIX) as monitor:
        return "off" if monitor.connect_ex(MONITOR) else "on"


def switch_off(*_):
    with contextlib.suppress(OSError), socket.socket(socket.AF_UNIX) as monitor:
        monitor.connect(MONITOR)
        monitor.sendall(b"quit\n")
        while monitor.recv(4096):
            pass


def serve_ipmi():
    from pyghmi.ipmi.bmc import Bmc

    Bmc.get_power_state, Bmc.power_off = read_power, switch_off
    Bmc({"admin": "secret"}, port=int(PORT), address="::ffff:127.0.0.1").listen()


def serve_redfish():
    import bcrypt
    from sushy_tools.emulator.main import app
    from sushy_tools.emulator.resources.systems.fakedriver import FakeDriver

    FakeDriver.get_power_state = lambda *_: read_power().title()
    FakeDriver.set_power_state = lambda _, __, state: state == "ForceOff" and switch_off()
    users, key = f"{MONITOR}.users", f"{MONITOR}.pem"
    with open(users, "wb") as file:
        file.write(b"admin:" + bcrypt.hashpw(b"secret", bcrypt.gensalt(4)))
    request = "openssl req -x509 -newkey ed25519 -nodes -subj /CN=bmc"
    subprocess.run([*request.split(), "-keyout", key, "-out", key], check=True)
    settings = {
        "FAKE_DRIVER": True,
        "STATE_DIR": f"{MONITOR}.state",
        "AUTH_FILE": users,
        "FAKE_SYSTEMS": [{"uuid": "1", "name": "machine", "nics": []}],
    }
    app.configure(extra_config={f"SUSHY_EMULATOR_{name}": one for name, one in settings.items()})
    logging.disable()
    app.run("127.0.0.1", int(PORT), ssl_context=(key, key))


{"ipmi": serve_ipmi, "redfish": serve_redfish}[KIND]()

# SPDX-License-Identifier: GPL-2.0-or-later
"""chatter_probe.py COMMAND PID...: run COMMAND in a node, and watch the network and the daemons.

Prints as JSON the seconds, the ports of each packet, and the daemons' trace.
"""

import contextlib
import json
import socket
import struct
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator

ETH_P_ALL, ETH_P_IP = 3, 0x800
SO_RCVBUFFORCE = 33
AFTER_S = 1
"""Some of a command's work goes on after its end."""

# strace must not read the /proc of the ssid that it has stopped.
TRACE = 'mount --bind /run/ssi/proc /proc && exec /usr/bin/strace "$@"'
OPTIONS = "-y", "-x", "-z", "-s8", "-eread,readv,splice,ioctl"


@contextlib.contextmanager
def tracing(pids: list[str], path: str) -> Iterator[None]:
    """Write these processes' reads and ioctls to a file."""
    argv = ["unshare", "-m", "sh", "-c", TRACE, "sh", *OPTIONS, "-o", path, "-p", ",".join(pids)]
    with subprocess.Popen(argv, stderr=subprocess.PIPE, text=True) as strace:
        assert strace.stderr
        try:
            for _ in pids:
                if "attached" not in (said := strace.stderr.readline()):
                    sys.exit(said)
            yield
        finally:
            strace.terminate()
            strace.communicate()


def sniff(ports: list[tuple[int, int]]) -> None:
    """Append the ports of each IPv4 packet that leaves or enters the node, for ever."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as line:
        line.setsockopt(socket.SOL_SOCKET, SO_RCVBUFFORCE, 32 << 20)
        line.bind(("vec0", ETH_P_ALL))
        while True:
            head, (_, protocol, *_) = line.recvfrom(64)
            if protocol == ETH_P_IP:
                ports.append(struct.unpack_from(">HH", head.ljust(64), 4 * (head[0] & 15)))


def main() -> None:
    """Run the command, and print what it has caused."""
    command, *pids = sys.argv[1:]
    ports: list[tuple[int, int]] = []
    sniffer = threading.Thread(target=sniff, args=[ports], daemon=True)
    sniffer.start()
    # /dev is in the node's memory.
    with tempfile.NamedTemporaryFile("r", dir="/dev") as trace:
        with tracing(pids, trace.name):
            first, began = len(ports), time.monotonic()
            script = f"exec </dev/null >/dev/null 2>&1; {command}"
            subprocess.run(["sh", "-ec", script], cwd="/", check=True)
            time.sleep(AFTER_S)
            found = time.monotonic() - began, ports[first:]
        assert sniffer.is_alive()
        print(json.dumps([*found, trace.read()]))


if __name__ == "__main__":
    main()

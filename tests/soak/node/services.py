# SPDX-License-Identifier: GPL-2.0-or-later
"""The two services that must run once in the cluster: `services.py keepalive|respawn`.

Each writes beats into the file of its name. keepalive's service is also the TCP server.
"""

from __future__ import annotations

import contextlib
import os
import socket
import sys
import threading
import time

from soak.node.counters import append_line
from soak.node.places import PORT


def beat(service: str) -> None:
    run = f"{os.getpid()}@{time.time():.0f}"
    while True:
        append_line(service, f"{run} {time.time():.2f}", sync=False)
        time.sleep(0.5)


def answer(link: socket.socket) -> None:
    """Store each word on disk, and then send the word back."""
    with contextlib.suppress(ConnectionError, TimeoutError), link, link.makefile() as lines:
        # The client's node may die.
        link.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        link.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, 30)
        for word in filter(None, map(str.strip, lines)):
            append_line("served", word)
            link.sendall(f"{word}\n".encode())


def serve() -> None:
    with socket.create_server(("", PORT)) as listener:
        while True:
            threading.Thread(target=answer, args=[listener.accept()[0]], daemon=True).start()


if __name__ == "__main__":
    # The beats begin first: a second server must show even if it cannot have the port.
    threading.Thread(target=beat, args=[sys.argv[1]], daemon=sys.argv[1] == "keepalive").start()
    if sys.argv[1] == "keepalive":
        serve()

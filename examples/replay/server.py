# SPDX-License-Identifier: GPL-2.0-or-later
"""A replicated log with a race: `server.py` runs the primary, and `server.py PRIMARY` a backup.

A request is a line: `append WORD`, `read`, or `follow COUNT` from a backup that already has COUNT
entries. A backup that hears nothing for a while connects again, and catches up.
"""

from __future__ import annotations

import contextlib
import queue
import socket
import socketserver
import sys
import threading
import time

PORT = 7000
HEARTBEAT_S, TIMEOUT_S = 0.1, 0.5

log: list[bytes] = []
followers: list[queue.SimpleQueue[bytes]] = []
lock = threading.Lock()


class Handler(socketserver.StreamRequestHandler):
    """Serves one connection."""

    def handle(self) -> None:
        for line in self.rfile:
            match line.split():
                case [b"append", entry]:
                    with lock:
                        log.append(entry)
                        for follower in followers:
                            follower.put(entry)
                    self.wfile.write(b"ok\n")
                case [b"read"]:
                    self.wfile.write(b" ".join(log) + b"\n")
                case [b"follow", count]:
                    with contextlib.suppress(OSError):
                        self.feed(int(count))
                    return

    def feed(self, count: int) -> None:
        """Send a backup the entries that it has missed, and then each new one."""
        news: queue.SimpleQueue[bytes] = queue.SimpleQueue()
        with lock:
            missed = log[count:]
        # A slow backup must not block the writers, so the lock is not held while sending.
        for entry in missed:
            self.wfile.write(entry + b"\n")
        # The bug: an entry that was appended meanwhile is neither in `missed` nor in `news`. To fix
        # it, move this statement into the block that takes `missed`.
        with lock:
            followers.append(news)
        try:
            while True:
                try:
                    self.wfile.write(news.get(timeout=HEARTBEAT_S) + b"\n")
                except queue.Empty:
                    self.wfile.write(b"\n")
        finally:
            with lock:
                followers.remove(news)


def follow(primary: str) -> None:
    """Copy the primary's log, for ever."""
    while True:
        with (
            contextlib.suppress(OSError),
            socket.create_connection((primary, PORT), TIMEOUT_S) as connection,
        ):
            connection.sendall(b"follow %d\n" % len(log))
            for line in connection.makefile("rb"):
                log.extend(line.split() if line.endswith(b"\n") else ())
        time.sleep(HEARTBEAT_S)


if __name__ == "__main__":
    if sys.argv[1:]:
        threading.Thread(target=follow, args=sys.argv[1:]).start()
    with socketserver.ThreadingTCPServer(("", PORT), Handler) as server:
        server.serve_forever()

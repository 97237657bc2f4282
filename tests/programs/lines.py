# SPDX-License-Identifier: GPL-2.0-or-later
"""Numbered lines by TCP: `lines.py serve PORT` answers them, `lines.py ask HOST PORT` counts.

The server prints its PID, and answers each line with that line and its node, one at a time. The
client goes on until its input ends, then prints how many lines were answered, by which nodes, and
the longest wait in milliseconds. The client ends at once if an answer is wrong or missing. For each
"?" of its input the client prints the node of the next answer.
"""

from __future__ import annotations

import os
import select
import socket
import sys
import time

ANSWER_S = 60
BREATH_S = 0.002


def serve(port: int) -> None:
    lines: dict[socket.socket, bytes] = {}
    with socket.create_server(("", port), family=socket.AF_INET6, dualstack_ipv6=True) as server:
        print(os.getpid(), flush=True)
        while True:
            for line in select.select([server, *lines], [], [])[0]:
                if line is server:
                    lines[server.accept()[0]] = b""
                elif said := line.recv(65536):
                    whole, _, lines[line] = (lines[line] + said).rpartition(b"\n")
                    node = os.uname().nodename.encode()
                    line.sendall(b"".join(b"%s %s\n" % (one, node) for one in whole.splitlines()))
                else:
                    del lines[line]
                    line.close()


def connect(host: str, port: int) -> socket.socket:
    """Wait until a server listens: the director knows of a listener after a second."""
    deadline = time.monotonic() + ANSWER_S
    while True:
        try:
            return socket.create_connection((host, port), ANSWER_S)
        except ConnectionRefusedError:
            if time.monotonic() > deadline:
                raise
        time.sleep(BREATH_S)


def ask(host: str, port: int) -> None:
    line = connect(host, port)
    answers = line.makefile("rb")
    count, longest = 0, 0.0
    nodes: list[str] = []
    while True:
        is_asked = select.select([0], [], [], BREATH_S)[0]
        if is_asked and os.read(0, 1) != b"?":
            break
        began = time.monotonic()
        line.sendall(b"%d\n" % count)
        said = answers.readline().split()
        longest = max(longest, time.monotonic() - began)
        if not said or int(said[0]) != count:
            print(f"line {count}: {said}")
            sys.exit(1)
        if said[1].decode() not in nodes[-1:]:
            nodes.append(said[1].decode())
        if not count:
            print(os.getpid(), flush=True)
        if is_asked:
            print(nodes[-1], flush=True)
        count += 1
    print(count, ",".join(nodes), round(longest * 1000))


if sys.argv[1] == "serve":
    serve(int(sys.argv[2]))
else:
    try:
        ask(sys.argv[2], int(sys.argv[3]))
    except OSError as error:
        print(type(error).__name__)
        sys.exit(1)

# SPDX-License-Identifier: GPL-2.0-or-later
"""localhost.py VERB KIND ADDRESS [PORT]: a server, and its clients.

KIND is tcp or udp; an ADDRESS with a slash is a Unix socket. The server answers each message with
its node, the client's address and the message's length.
"""

import os
import select
import socket
import sys
import time

VERB, KIND, ADDRESS, *PORT = sys.argv[1:]
FAMILY = socket.AF_UNIX if "/" in ADDRESS else socket.AF_INET6 if ":" in ADDRESS else socket.AF_INET
TYPE = socket.SOCK_STREAM if KIND == "tcp" else socket.SOCK_DGRAM
NAME = (ADDRESS, int(PORT[0])) if PORT else ADDRESS


def answer(message, client):
    with open("/proc/sys/kernel/hostname") as file:
        return f"{file.read().strip()} {client[0] if PORT else 'unix'} {len(message)}".encode()


def serve():
    server = socket.socket(FAMILY, TYPE)
    server.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, KIND == "tcp")
    server.bind(NAME)
    if KIND == "tcp":
        server.listen()
    print(os.getpid(), flush=True)
    while KIND == "udp":
        message, client = server.recvfrom(65536)
        server.sendto(answer(message, client), client)
    lines = [server]
    while True:
        for line in select.select(lines, [], [])[0]:
            if line is server:
                lines.append(server.accept()[0])
            elif message := line.recv(65536):
                line.sendall(answer(message, line.getpeername()))
            else:
                lines.remove(line)
                line.close()


def linger():
    """Answer a datagram at the next line of input."""
    server = socket.socket(FAMILY, TYPE)
    server.bind(NAME)
    print(os.getpid(), flush=True)
    message, client = server.recvfrom(65536)
    print("asked", flush=True)
    sys.stdin.readline()
    server.sendto(answer(message, client), client)


def connect():
    line = socket.socket(FAMILY, TYPE)
    line.settimeout(30)
    if "SOURCE" in os.environ:
        line.bind((os.environ["SOURCE"], 0) if PORT else os.environ["SOURCE"])
    line.connect(NAME)
    return line


def ask(line):
    line.send(bytes(int(os.environ.get("SIZE", "1"))))
    return line.recv(100).decode()


def keep():
    """Ask at each line of input."""
    line = connect()
    print(os.getpid(), flush=True)
    for _ in sys.stdin:
        print(ask(line), flush=True)


def flood():
    """Ask by new sockets until there is input; print the nodes that have answered."""
    nodes = {}
    while not nodes or not has_input():
        with connect() as line:
            node = ask(line).split()[0]
        if node not in nodes:
            nodes[node] = print(node, flush=True)
        time.sleep(0.02)
    print("done")


def crowd():
    """Ask by many processes that seldom get the CPU, until there is input; print the errors."""
    firsts = range(33000, 60000, 900)  # no server of another test has these ports
    for first in firsts:
        if not os.fork():
            os.nice(19)
            try:
                (connect_from if KIND == "tcp" else send_from)(range(first, first + firsts.step))
            except OSError as error:
                print(repr(error), flush=True)
            os._exit(0)
    print("asks", flush=True)
    while not has_input():
        sum(range(100_000))
    for _ in firsts:
        os.wait()
    print("done")


def open_ports():
    """At each line print a new port, or the last one that is only bound; listen if told."""
    print(os.getpid(), flush=True)
    servers = []
    for line in sys.stdin:
        if not servers or servers[-1].getsockopt(socket.SOL_SOCKET, socket.SO_ACCEPTCONN):
            servers.append(socket.socket(FAMILY, TYPE))
            servers[-1].bind(NAME)
        if line == "listen\n":
            servers[-1].listen()
        print(servers[-1].getsockname()[1], flush=True)


def knock():
    """Connect to the port on each line of input."""
    print(os.getpid(), flush=True)
    for port in sys.stdin:
        with socket.socket(FAMILY, TYPE) as line:
            line.settimeout(30)
            try:
                line.connect((ADDRESS, int(port)))
            except OSError as error:
                print(type(error).__name__, flush=True)
            else:
                print("connected", flush=True)


def has_input():
    return select.select([0], [], [], 0)[0]


def connect_from(ports):
    for port in ports:
        with socket.socket(FAMILY, TYPE) as line:
            if has_input():
                return
            # A node keeps the route of a moved connection's ports for a while.
            try:
                line.bind((ADDRESS, port))
            except OSError:
                continue  # the kernel could choose a port that another client is about to bind
            line.connect(NAME)
            ask(line)


def send_from(_):
    with connect() as line:
        while not has_input():
            line.send(b"1")


VERBS = {
    "serve": serve,
    "linger": linger,
    "keep": keep,
    "flood": flood,
    "crowd": crowd,
    "open": open_ports,
    "knock": knock,
}
try:
    print(ask(connect())) if VERB == "ask" else VERBS[VERB]()
except OSError as error:
    print(type(error).__name__)

# SPDX-License-Identifier: GPL-2.0-or-later
"""A control socket whose answers a test writes, for clients without kernels."""

import contextlib
import socket
import socketserver
import threading

from ssi.common import packets, wire
from ssi.common.packets import Kind, Packet
from ssi.host.cluster.spec import ClusterPlace, make_runtime


def make_row(node, **fields):
    """Return a node of a status."""
    row = {"node": node, "state": "ready", "ring": [1, 2], "quorate": True, "view": 3}
    row |= {"members": [1, 2], "init_node": 1, "trouble": "", "pid": 70, "host": "localhost"}
    return row | fields


class Caller(socketserver.StreamRequestHandler):
    """One client's connection."""

    timeout = 30

    def handle(self):
        self._packets = self._read_packets()
        if request := self.receive():
            with contextlib.suppress(ConnectionError):  # the client may leave
                self.server.scripts[request["do"]](self)
                self.connection.shutdown(socket.SHUT_WR)
                self.wait_gone()

    def receive(self):
        """Note and return the next message; None at the end."""
        if not (line := self.rfile.readline()):
            return None
        self.server.requests.append(message := wire.decode(line))
        return message

    def wait_gone(self):
        self.rfile.read()

    def send(self, *messages):
        self.wfile.write(b"".join(map(wire.encode, messages)))

    def _read_packets(self):
        parser = packets.Parser()
        while data := self.rfile.read1():
            yield from parser.feed(data)

    def wait_packet(self, kind):
        return next(packet for packet in self._packets if packet.kind is kind)

    def read_input(self):
        """Return a command's whole input."""
        given = bytearray()
        while data := self.wait_packet(Kind.STDIN).data:
            given += data
            self.wfile.write(packets.encode_numbers(Kind.CREDIT, Kind.STDIN, len(data)))
        return bytes(given)

    def print(self, data, kind=Kind.STDOUT):
        self.wfile.write(Packet(kind, 1, data).encode())

    def end(self, status=0, why="", taken=0):
        self.print(wire.encode({"status": status, "why": why, "taken": taken}), Kind.ENDED)


class Scripted(socketserver.ThreadingUnixStreamServer):
    """Listens as the supervisor of a cluster with the nodes 1 and 2."""

    def __init__(self, number):
        self.place = ClusterPlace(number)
        self.place.logs.mkdir(parents=True)
        make_runtime(self.place)
        super().__init__(str(self.place.control), Caller)
        self.requests = []
        self.scripts = {}
        """For each kind of request, a function of the Caller."""
        self.answer("status", started=1.5, nodes=[make_row(1), make_row(2)])
        threading.Thread(target=self.serve_forever, args=(0.01,)).start()

    def __exit__(self, *_):
        self.end()

    def end(self):
        """Stop listening, and wait for the scripts."""
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        raise  # noqa: PLE0704 - pytest reports a thread's error

    def answer(self, kind, *events, **fields):
        self.scripts[kind] = lambda caller: caller.send(*events, {"is": "done", **fields})

    def refuse(self, kind, error):
        self.scripts[kind] = lambda caller: caller.send(wire.error_message(error))

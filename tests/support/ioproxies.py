# SPDX-License-Identifier: GPL-2.0-or-later
"""Real I/O proxies in a sandbox, and the parts of their ssid, their peers and their kernel."""

from __future__ import annotations

import ctypes
import itertools
import os
import signal
import socket
import struct
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

from ssi.host.build.compiled import IO_PROXY
from ssi.node.ioproxy.frames import (
    SIZE,
    Flag,
    Frame,
    IoProxyPeer,
    ObjectKind,
    ObjectOperation,
    Type,
    pack_peers,
)
from support import sandbox

PORT, VERSION = 330, 2
PART, HELLO = 3, 6
"""Types of frames that ssid never sees."""
SEMOP, MSGSND, MSGRCV, SEND, RECEIVE, GETATTR = 16, 17, 18, 24, 25, 26
"""Operations that ssid never asks for."""
SEMAPHORES, QUEUE = 0, 1 << 32
"""The kind of a System V object, in a frame's `end`."""
FUSE_READ, FUSE_WRITE, FUSE_RELEASE = 15, 16, 18
TOKEN = bytes(range(32))
MAX_PACKET = 1 << 19


def compile_ioproxy(directory: Path) -> Path:
    """Compile the I/O proxy with the sanitizers, for a stock kernel."""
    wrap = "-Wl,--wrap=open_by_handle_at,--wrap=ioctl,--wrap=preadv2,--wrap=pwritev2"
    wrap += ",--wrap=syscall"
    sources = (*IO_PROXY.sources, Path(__file__).with_name("stock_kernel.c"))
    return sandbox.compile_sanitized(sources, directory / "porter", wrap)


def pack_caller(uid: int = 0, pid: int = 7) -> bytes:
    """Return struct frame_caller."""
    return struct.pack("=6IQ", pid, uid, uid, 0, uid, uid, 0 if uid else 2**64 - 1)


def pack_name(number: int) -> bytes:
    """Return struct ssi_file_handle for the file /root/NUMBER (stock_kernel.c)."""
    return struct.pack("3I28x", 1, 1, number)


def pack_relay(kind: int = socket.SOCK_STREAM, incoming: bytes = b"", flags: int = 0) -> bytes:
    """Return a relay's state file."""
    return struct.pack("7I", flags, 0, 0, kind, 200_000, len(incoming), 0) + incoming


def pack_link(kind: int, number: int = 0) -> bytes:
    """Return struct unix_connect, for root."""
    return struct.pack("=Q6I", number, kind, 0, 0, 0, 0, 0)


def pack_fuse(opcode: int, unique: int, payload: bytes) -> bytes:
    """Return a request of the kernel."""
    return struct.pack("IIQ24x", 40 + len(payload), opcode, unique) + payload


def pack_io(handle: int, size: int, data: bytes = b"") -> bytes:
    """Return the payload of FUSE_READ or FUSE_WRITE."""
    return struct.pack("QQI20x", handle, 0, size) + data


def start_ghost(*fds: int) -> int:
    """Fork a process that holds only these descriptors, under the same numbers."""
    ready, theirs = os.pipe()
    pid = os.fork()
    if not pid:
        try:
            for low, high in itertools.pairwise([-1, *sorted(fds), 1 << 16]):
                if low + 1 < high:
                    os.closerange(low + 1, high)
            signal.pause()
        finally:
            os._exit(0)
    os.close(theirs)
    os.read(ready, 1)
    os.close(ready)
    return pid


def connect_soon(path: str, is_alive: Callable[[], bool]) -> socket.socket:
    """Connect to the packet socket of a program that is starting."""
    connection = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    while connection.connect_ex(path):
        assert is_alive(), f"the program has ended: {Path('/reports/output').read_text()}"
        time.sleep(0.005)
    return connection


def connect_as_peer(node: int, to: int) -> socket.socket:
    """Open a line to an I/O proxy, as the I/O proxy of `node` would."""
    line = socket.socket()
    line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    line.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    sandbox.call_libc(
        "bindresvport",
        line.fileno(),
        ctypes.create_string_buffer(struct.pack("H2x4B8x", socket.AF_INET, 127, 0, 0, node)),
    )
    line.connect((f"127.0.0.{to}", PORT))
    line.sendall(Frame(HELLO, data=struct.pack("II", VERSION, node) + TOKEN).pack())
    return line


def receive_frame(line: socket.socket) -> bytes:
    """Return the next frame of a stream."""
    packet, size = b"", SIZE
    while len(packet) < size:
        more = line.recv(size - len(packet))
        if not more:
            raise ConnectionResetError("the I/O proxy has closed the line")
        packet += more
        if len(packet) == SIZE:
            size += struct.unpack_from("I", packet)[0]
    return packet


class IoProxy:
    """A running I/O proxy with the address 127.0.0.NODE, from the side of its ssid."""

    def __init__(self, node: int, *wrapper: str) -> None:
        for name in ("/run/ssi/objects", "/root", "/dev/shm", "/devfs"):
            Path(name).mkdir(parents=True, exist_ok=True)
        self.node = node
        self._path = f"/run/ssi/porter{node}.sock"
        self._argv = *wrapper, "/porter", self._path, "/root", "/proc/1/ns/mnt"
        self._ids = itertools.count(1 << 40)
        self._pending: list[Frame] = []
        self.fds: list[int] = []
        """The descriptors that came with frames."""
        self.start()

    def replace(self) -> None:
        """Kill the I/O proxy, and start the next one."""
        self.kill()
        self.start()

    def kill(self) -> None:
        """Kill the I/O proxy."""
        self._process.kill()
        self._process.wait()

    def start(self, peers: Sequence[int] = (1, 2)) -> None:
        """Start the I/O proxy, and announce the live nodes."""
        self._process = sandbox.start(*self._argv)
        self.connect()
        self.set_peers(*peers)
        self.ping()

    def connect(self) -> None:
        """Connect as a new ssid."""
        self.socket = connect_soon(self._path, lambda: self._process.poll() is None)

    def set_peers(self, *nodes: int) -> None:
        """Announce the live nodes."""
        ordered = [self.node, *(node for node in nodes if node != self.node)]
        peers = (IoProxyPeer(node, f"127.0.0.{node}", TOKEN, TOKEN) for node in ordered)
        self.send(Frame(Type.PEERS, data=pack_peers(peers)))

    def send(self, frame: Frame, fds: Sequence[int] = ()) -> None:
        """Send a frame."""
        socket.send_fds(self.socket, [frame.pack()], fds)

    def receive(self) -> bytes:
        """Return the next packet."""
        packet, fds, _, _ = socket.recv_fds(self.socket, MAX_PACKET, 1)
        assert packet, "the I/O proxy has closed the connection"
        self.fds += fds
        return packet

    def expect(self, kind: Type, number: int = 0) -> Frame:
        """Return the next frame of this type and with this id; keep the others."""
        while True:
            for frame in self._pending:
                if (frame.type, frame.id) == (kind, number):
                    self._pending.remove(frame)
                    return frame
            self._pending.append(Frame.unpack(self.receive()))

    def begin(
        self, kind: ObjectKind, operation: int, fds: Sequence[int] = (), **fields: Any
    ) -> int:
        """Begin a call, and return its id. `owner` names another node that has the object."""
        number, flags = next(self._ids), Flag.THERE if "owner" in fields else 0
        fields = {"owner": self.node, **fields}
        self.send(Frame(Type.CALL, kind, operation, flags, id=number, **fields), fds)
        return number

    def call(
        self, kind: ObjectKind, operation: int, fds: Sequence[int] = (), **fields: Any
    ) -> Frame:
        """Make a call, and return the answer."""
        return self.expect(Type.ANSWER, self.begin(kind, operation, fds, **fields))

    def ping(self, **fields: Any) -> None:
        """Wait until the I/O proxy has handled all earlier frames."""
        self.call(ObjectKind.PROCESS, ObjectOperation.CLOSE, **fields)

    def open_channel(self) -> socket.socket:
        """Give the I/O proxy a channel of /dev/ssi; return the kernel's side."""
        kernel, theirs = socket.socketpair(type=socket.SOCK_SEQPACKET)
        self.send(Frame(Type.CHANNEL), [theirs.fileno()])
        theirs.close()
        kernel.recv(MAX_PACKET)
        return kernel

    def take_socket(self) -> socket.socket:
        """Return the socket that came last."""
        return socket.socket(fileno=self.fds.pop())

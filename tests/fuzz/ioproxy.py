# SPDX-License-Identifier: GPL-2.0-or-later
"""Fuzzes the I/O proxy of node 1 as its ssid, as that of node 2, and on the lines of links.

The fuzzer learns the numbers of objects from the answers. The kernel's requests are always valid.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import os
import select
import socket
import struct
from collections import defaultdict
from pathlib import Path
from typing import Any

from fuzz.mutation import Dice, exercise
from ssi.node.ioproxy.frames import (
    FRAME_GHOST,
    KIND_SHIFT,
    SIZE,
    Flag,
    Frame,
    ObjectKind,
    ObjectOperation,
    Type,
)
from support import ioproxies, sandbox
from support.ioproxies import QUEUE, IoProxy, pack_caller, pack_fuse, pack_io, pack_name

Call = tuple[ObjectKind, int, dict[str, Any], tuple[int, ...]]
"""The kind, the operation, further fields of the frame, and descriptors."""

STEPS = 2000
GHOST = 1 << 20
PING = Frame(Type.CALL, ObjectKind.PROCESS, ObjectOperation.CLOSE, id=0x70696E67).pack()
HEAD = struct.Struct("=I4B2I2Qq2I")
SOCKETS = (socket.SOCK_STREAM, socket.SOCK_STREAM, socket.SOCK_SEQPACKET, socket.SOCK_DGRAM)
IOCTLS = (0x5401, 0x5402, 0x540B, 0x5413, 0x5414, 0x541B)
HANDLES = (
    GHOST,
    *(kind << KIND_SHIFT | 1 for kind in (ObjectKind.FIFO, ObjectKind.DEVICE, ObjectKind.QUEUE)),
)


def fuzz(dice: Dice) -> None:
    """Run one I/O proxy through STEPS random steps."""
    fuzzer = Fuzzer(dice)
    steps = (
        *[fuzzer.call] * 10,
        *[fuzzer.answer, fuzzer.use_socket] * 3,
        fuzzer.follow_up,
        fuzzer.request,
        fuzzer.request,
        fuzzer.use_link,
        fuzzer.configure,
    )
    for step in range(STEPS):
        # The I/O proxy closes a line after a malformed frame.
        with contextlib.suppress(ConnectionError):
            dice.choice(steps)()
        if step % 4 == 3:
            fuzzer.settle()


class Fuzzer:
    """The surroundings of one I/O proxy."""

    def __init__(self, dice: Dice) -> None:
        self.dice = dice
        self.ioproxy = IoProxy(1)
        self.ids = itertools.count(1)
        self.ends: dict[int, list[int]] = defaultdict(lambda: [0])
        self.sent = [(False, PING)]
        self.asked: list[bytes] = []
        self.sockets: list[socket.socket] = []
        self.links: list[socket.socket] = []
        self.outgoing: socket.socket | None = None
        self.listener = socket.create_server(("127.0.0.2", ioproxies.PORT))
        self.line = ioproxies.connect_as_peer(2, 1)
        self.kernel = self.ioproxy.open_channel()
        self.kernel.setblocking(False)
        self.server = socket.create_server("/root/6", family=socket.AF_UNIX)
        os.mkfifo("/root/5")
        os.close(sandbox.call_libc("mq_open", b"/q", os.O_RDWR | os.O_CREAT, 0o666, None))
        fds = [*os.pipe(), os.open("/file", os.O_RDWR | os.O_CREAT), os.open("/dev/pts/ptmx", 2)]
        fds += [self.make_pair(kind, self.sockets) for kind in SOCKETS]
        self.ghost = ioproxies.start_ghost(*fds)
        self.descriptors = [GHOST | fd for fd in fds]
        self.ioproxy.call(
            ObjectKind.FILE, ObjectOperation.OPEN, end=GHOST | FRAME_GHOST, value=self.ghost
        )

    def make_pair(self, kind: int, into: list[socket.socket]) -> int:
        """Add one end of a new pair to a list; return the other end."""
        ours, theirs = socket.socketpair(type=kind)
        ours.setblocking(False)
        into.append(ours)
        return theirs.detach()

    def end(self, kind: ObjectKind) -> int:
        """Return a recent end."""
        return self.dice.choice(self.ends[kind][-4:])

    def caller(self) -> bytes:
        """Return a caller's IDs."""
        return pack_caller(self.dice.pick(0, 0, 0, sandbox.USER), self.dice.pick(7, 8))

    def mutate(self, packet: bytes) -> bytes:
        """Return a frame with mutated fields and data, but with the right length."""
        head = self.dice.mutate(packet[:SIZE], 0.12).ljust(SIZE, b"\0")[:SIZE]
        data = self.dice.mutate(packet[SIZE:], 0.15)
        return struct.pack("I", len(data)) + head[4:] + data

    def send(self, packet: bytes, *, by_peer: bool, fds: tuple[int, ...] = ()) -> None:
        """Send a frame, and close its descriptors."""
        if by_peer:
            self.line.sendall(packet)
        else:
            socket.send_fds(self.ioproxy.socket, [packet], fds)
        for fd in fds:
            os.close(fd)

    # -- calls ---------------------------------------------------------------------------------

    def call(self) -> None:
        """Make a call on some kind of object."""
        dice = self.dice
        make = dice.pick(
            self.on_descriptor, self.on_ipc, self.on_queue, self.on_relay, self.on_link
        )
        kind, operation, fields, fds = make()
        by_peer = not fds and dice.random() < 0.5
        flags = dice.pick(0, 0, 0, 0, Flag.NONBLOCK, Flag.MESSAGES, Flag.STANDS, Flag.FORGOTTEN)
        if not by_peer and not fds and dice.random() < 0.1:
            flags |= Flag.THERE
        owner, number = dice.pick(2, 2, 2, 1), next(self.ids)
        packet = Frame(Type.CALL, kind, operation, flags, owner, id=number, **fields).pack()
        # A ghost with the PID of the fuzzer or the I/O proxy would give away their connection.
        packet = self.mutate(packet)
        if packet[5:7] == bytes([ObjectKind.FILE, ObjectOperation.OPEN]):
            packet = packet[:12] + struct.pack("I", self.ghost) + packet[16:]
        self.sent.append((by_peer, packet))
        self.send(packet, by_peer=by_peer, fds=fds)

    def on_descriptor(self, kind: ObjectKind | None = None) -> Call:
        """Return a call on a ghost's descriptor, a FIFO or a device."""
        dice = self.dice
        kind = kind or dice.pick(
            ObjectKind.FILE, ObjectKind.FILE, ObjectKind.FIFO, ObjectKind.DEVICE
        )
        if kind in (ObjectKind.FIFO, ObjectKind.DEVICE) and dice.random() < 0.15:
            name = pack_name(5) if kind == ObjectKind.FIFO else self.caller() + b"pts/ptmx"
            fields = {"value": dice.pick(0, 1, 2, 2), "data": dice.pick(name, name, name, b"")}
            return kind, ObjectOperation.OPEN, fields, ()
        operation = dice.pick(*range(2, 12), *[ObjectOperation.READ, ObjectOperation.WRITE] * 3)
        values = IOCTLS if operation in (5, 6) else (0, 1, 2, 5, 8, 100, 300_000)
        end = self.end(kind)
        if kind == ObjectKind.FILE:
            end = dice.pick(
                *self.descriptors, *(one - 1 for one in self.ends[ObjectKind.RELAY][-2:] if one)
            )
        data = dice.payload()
        data = dice.pick(data, struct.pack("I", len(data)) + data)
        fields = {"end": end, "value": dice.choice(values), "size": dice.pick(0, 8, 64)}
        return kind, operation, {**fields, "data": data}, ()

    def on_ipc(self) -> Call:
        """Return a call on a System V object."""
        dice = self.dice
        semops = b"".join(
            struct.pack("Hhh", dice.randrange(3), dice.randint(-2, 2), dice.pick(0, 0x800, 0x1000))
            for _ in range(dice.randint(1, 3))
        )
        number, kind = dice.randrange(4), dice.randrange(3) << 32
        operation, fields, data = dice.pick(
            (ObjectOperation.GET, {"end": kind | number, "value": 0o1666, "result": 3}, b""),
            (ioproxies.SEMOP, {"end": number, "result": dice.pick(-1, 0, 1000)}, semops),
            (ioproxies.MSGSND, {"end": QUEUE | number}, struct.pack("q", 1) + dice.payload(9000)),
            (ioproxies.MSGRCV, {"end": QUEUE | number, "size": 9000}, b""),
            (
                ObjectOperation.CONTROL,
                {"end": kind | number, "value": dice.randrange(21)},
                bytes(120),
            ),
            (
                dice.pick(ObjectOperation.ENDED, ObjectOperation.LOOK),
                {"end": kind | number, "value": 7},
                b"",
            ),
            (dice.pick(ObjectOperation.RESTORE, ObjectOperation.KEEP), {}, b""),
        )
        data = self.caller() + data if fields else self.make_ipc_snapshot()
        return ObjectKind.IPC, operation, {**fields, "data": data}, ()

    def make_snapshot(self, number: int, name: bytes, content: bytes) -> bytes:
        """Return a mutated snapshot with a remembered answer."""
        data = self.dice.payload(120_000)
        answer = struct.pack("IIQQqII", 2, len(data), next(self.ids), number, 0, 0, 18) + data
        head = struct.pack("QQII", self.dice.randrange(99), number, 1, len(name))
        return head + name + self.dice.mutate(content, 0.5) + answer

    def make_ipc_snapshot(self) -> bytes:
        """Return the snapshot of a queue or of a set of semaphores."""
        number, count = self.dice.randrange(40), self.dice.randrange(4)
        about = struct.pack("9I", 100 + number, 0o666, 0, 0, 0, 0, count, 16384, 1)
        if self.dice.random() < 0.5:
            messages = struct.pack("qII4s", 1, 4, 0, b"text") * count
            return self.make_snapshot(QUEUE | number, b"", about + messages)
        undo = struct.pack("II", 2, 7) + struct.pack("i", -1) * count
        return self.make_snapshot(number, b"", about + struct.pack("ii", 2, 1) * count + undo)

    def on_queue(self) -> Call:
        """Return a call on a POSIX queue."""
        dice, end = self.dice, self.end(ObjectKind.QUEUE)
        name, count = dice.pick(b"q", b"q", b"r"), dice.randrange(4)
        content = struct.pack("8I", 0o666, 0, 0, 4, 64, count, 1, 0)
        content += struct.pack("II4s", 1, 4, b"text") * count
        content += struct.pack("Q4I", next(self.ids), 2, os.O_RDWR, dice.randrange(3), 0)
        operation = dice.pick(
            0, 1, 1, *range(24, 30), 24, 25, ObjectOperation.LOOK, ObjectOperation.RESTORE
        )
        if not operation:
            return self.on_descriptor(ObjectKind.QUEUE)
        fields = {"end": end, "value": dice.pick(0, 1, 8192), "result": -1, "data": dice.payload()}
        if operation in (ObjectOperation.OPEN, ObjectOperation.UNLINK):
            fields = {"value": os.O_RDWR, "data": self.caller() + name}
        elif operation == ObjectOperation.RESTORE:
            snapshot = self.make_snapshot(dice.randint(1, 99), name, content)
            fields = {"value": dice.randrange(2), "data": snapshot}
        return ObjectKind.QUEUE, operation, fields, ()

    def on_relay(self) -> Call:
        """Return a call on a relay."""
        dice = self.dice
        kind, data = dice.choice(SOCKETS), dice.payload()
        flags = dice.pick(0, 0, 0, dice.randrange(256))
        state = ioproxies.pack_relay(kind, struct.pack("I", len(data)) + data, flags)
        Path("/state").write_bytes(dice.mutate(state, 0.1))
        operation = dice.pick(ObjectOperation.OPEN, ObjectOperation.CLOSE, 40, 40, 41, 42, 42, 42)
        handle = dice.pick(0, dice.choice(self.descriptors))
        fields = {"end": self.end(ObjectKind.RELAY), "result": handle, "data": b"/state"}
        if operation in (ObjectOperation.CLOSE, ObjectOperation.CONTINUE):
            return ObjectKind.RELAY, operation, fields, ()
        into = self.sockets if operation == ObjectOperation.OPEN else []
        return ObjectKind.RELAY, operation, fields, (self.make_pair(kind, into),)

    def on_link(self) -> Call:
        """Return a call on a connection by a named socket."""
        dice = self.dice
        end, operation = (
            dice.randint(1, 6),
            dice.pick(ObjectOperation.CLOSE, 48, 49, 49, 50, 50, 51),
        )
        data, fds = ioproxies.pack_link(dice.choice(SOCKETS), end), ()
        if operation == ObjectOperation.CONNECT:
            data += pack_name(6) + bytes(116)
        elif operation in (ObjectOperation.LISTEN, ObjectOperation.CARRY):
            data += struct.pack("II", os.getpid(), 0)
            fds = (self.make_pair(socket.SOCK_STREAM, self.links),)
        return (
            ObjectKind.SOCKET,
            operation,
            {"end": end, "value": operation - 47, "data": data},
            fds,
        )

    # -- other steps ---------------------------------------------------------------------------

    def follow_up(self) -> None:
        """Repeat, cancel or confirm a recent call."""
        by_peer, packet = self.dice.choice(self.sent[-self.dice.pick(1, 30) :])
        kind = self.dice.pick(Type.CALL, Type.CANCEL, Type.CANCEL, Type.DONE)
        self.send(packet[:4] + bytes([kind]) + packet[5:], by_peer=by_peer)

    def answer(self) -> None:
        """Answer a call of the I/O proxy."""
        dice = self.dice
        if not self.asked or not self.outgoing:
            return
        _, _, kind, operation, _, _, _, number, *_ = HEAD.unpack_from(dice.choice(self.asked[-8:]))
        data = dice.payload()
        result = dice.pick(0, len(data), len(data), -errno.EINTR, -4000, dice.edge(64) - (1 << 63))
        frame = Frame(
            dice.pick(Type.ANSWER, ioproxies.PART),
            kind,
            operation,
            id=number,
            result=result,
            data=data,
            kept=dice.pick(0, 0, len(data)),
        )
        self.outgoing.sendall(self.mutate(frame.pack()))

    def request(self) -> None:
        """Make a request of the kernel."""
        dice, unique, data = self.dice, next(self.ids), self.dice.payload(3000)
        handle, size = dice.choice(HANDLES), dice.pick(0, 4, 8, 36)
        control = struct.pack("QIIQII", handle, 0, dice.pick(*IOCTLS, 1, 2, 3), 0, 16, size)
        opcode, payload = dice.pick(
            (ioproxies.FUSE_READ, pack_io(handle, 100)),
            (ioproxies.FUSE_WRITE, pack_io(handle, len(data), data)),
            (36, struct.pack("Q", max(unique - dice.randrange(9), 0))),  # INTERRUPT
            (39, control + bytes(16)),  # IOCTL
            (40, struct.pack("QQII", handle, dice.randint(1, 3), 1, 1)),  # POLL
            (dice.pick(18, 20, 32, 33, 46), struct.pack("Q48x", handle)),  # RELEASE to LSEEK
        )
        with contextlib.suppress(BlockingIOError):
            self.kernel.send(pack_fuse(opcode, unique, payload))

    def configure(self) -> None:
        """Send one of ssid's other frames, or lose node 2, a line or ssid."""
        dice, chance = self.dice, self.dice.random()
        if chance < 0.08:
            self.ioproxy.set_peers(1)
            self.ioproxy.set_peers(1, 2)
        elif chance < 0.12:
            self.ioproxy.socket.close()
            self.ioproxy.connect()
        elif chance < 0.16:
            self.line.sendall(struct.pack("I", 1 << 20) + dice.randbytes(SIZE))
        else:
            frame = dice.pick(
                *[
                    Frame(
                        Type.ROUTE,
                        flags=dice.pick(0, 1, 1, 2, 4),
                        owner=dice.pick(0, 1, 2, 2, 2),
                        id=dice.choice(HANDLES),
                        end=dice.pick(GHOST, self.end(ObjectKind.FIFO)),
                    )
                ]
                * 6,
                Frame(Type.CLEARED, ObjectKind.IPC, end=dice.pick(0, QUEUE) | dice.randrange(4)),
                Frame(dice.pick(Type.REPLY, Type.JUDGED), id=next(self.ids) - 1, data=bytes(16)),
            )
            self.send(self.mutate(frame.pack()), by_peer=False)

    def use_socket(self) -> None:
        """Act as a process at a relay or a link."""
        if self.dice.random() < 0.3:
            client = socket.socket(socket.AF_UNIX, self.dice.choice(SOCKETS))
            client.setblocking(False)
            if not client.connect_ex(f"\0ssi.{self.dice.randint(1, 6):016x}"):
                self.sockets.append(client)
                with contextlib.suppress(OSError):
                    socket.send_fds(client, [b"x"], [self.make_pair(socket.SOCK_STREAM, [])])
        exercise(self.dice, self.dice.choice(self.sockets[-6:]), self.dice.payload())

    def use_link(self) -> None:
        """Send a frame on the line of a link."""
        dice = self.dice
        passed = struct.pack("=IQ4IqI", dice.pick(0, 3), dice.pick(0, 0, 9), 0, 0, 0, 2, 0, 0)
        kind = dice.pick(1, 1, 1, 5, 5, dice.randrange(8))
        data = {1: dice.payload(), 5: passed + pack_name(5) + b"/5"}.get(kind, b"")
        for line in self.links[-3:]:
            exercise(dice, line, dice.mutate(struct.pack("II", kind, len(data)) + data))

    # -- the I/O proxy's frames -------------------------------------------------------------------

    def learn(self, packet: bytes) -> bool:
        """Note the end in a frame; return whether the frame answers PING."""
        _, kind, of, _, _, _, _, number, end, *_ = HEAD.unpack_from(packet)
        if kind == Type.HELD:
            self.ends[of].append(end)
        return (kind, of, number) == (Type.ANSWER, ObjectKind.PROCESS, HEAD.unpack(PING)[7])

    def settle(self) -> None:
        """Wait until the I/O proxy has answered on both connections, and take its other output."""
        try:
            self.line.sendall(PING)
            while not self.learn(ioproxies.receive_frame(self.line)):
                pass
        except ConnectionError:
            self.line.close()
            self.line = ioproxies.connect_as_peer(2, 1)
        self.ioproxy.socket.send(PING)
        while not self.learn(self.ioproxy.receive()):
            pass
        while self.ioproxy.fds:
            self.sockets.append(self.ioproxy.take_socket())
            self.sockets[-1].setblocking(False)
        del self.sockets[:-40], self.links[:-10]
        while ready := select.select(
            [self.kernel, self.listener, self.server, *filter(None, [self.outgoing])], [], [], 0
        )[0]:
            self.take_output(ready[0])

    def take_output(self, ready: socket.socket) -> None:
        """Accept a connection, or read from one."""
        if ready is self.kernel:
            with contextlib.suppress(ConnectionResetError):
                if ready.recv(ioproxies.MAX_PACKET):
                    return
            # A mutated frame has replaced the channel.
            self.kernel = self.ioproxy.open_channel()
            self.kernel.setblocking(False)
        elif ready is self.listener:
            self.outgoing = ready.accept()[0]
        elif ready is self.server:
            self.sockets.append(ready.accept()[0])
            self.sockets[-1].setblocking(False)
        else:
            try:
                self.asked.append(ioproxies.receive_frame(ready))
            except ConnectionError:
                self.outgoing = None

# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs the cluster's Ethernet switch, native/switch/switch.c, and speaks its control protocol."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import errno
import os
import socket
import struct
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from pathlib import Path
from typing import Self

from ssi.common.addresses import pack
from ssi.common.changes import Changes
from ssi.common.errors import SsiError
from ssi.common.wire import Value
from ssi.host.build import native
from ssi.host.net.faults import Faults

SOCKET_BUFFER_BYTES = 2 << 20
"""The send buffer of a node's socket. The kernel silently caps it at net.core.wmem_max."""
SWITCH_BUFFER_BYTES = 256 << 10
"""The switch's send buffer. It is small, because corosync's frames can overtake others only in the
switch's own queue."""

ANSWER_DEADLINE_S = 60
"""The switch normally answers in microseconds. After this time it is considered hung."""
MOST_PENDING = 16
"""Further requests are queued here, where they use up no deadline and fill no socket."""

# Layout and numbers as in native/switch/switch.c: struct request, struct report, struct counters.
_REQUEST = struct.Struct("=8I")
_REPORT = struct.Struct("=4I8Q")
_ATTACH = 1
_DETACH = 2
_STATS = 3
_CLEAR = 4
_GROUP = 5
_LINK = 6
_COMMIT = 7
_DIRECT = 8
_PUBLISH = 9
_SOURCE = 10
_SEND = 11
_ROUTE = 12
_DISORDER = 13
_SEPARATE = 14
_COUNT = 15
_CAPTURE = 16
_CLOSED = 2
_MAPPED = bytes(10) + b"\xff\xff"


class SwitchLost(SsiError):
    """The switch has exited or does not answer, so the cluster has no network any more."""


class PortKind(enum.IntEnum):
    """The kinds of peers at the switch's ports."""

    NODE = 0
    UPLINK = 1
    CLUSTER = 2
    TRUNK = 3
    TRUNK_IN = 4


class Network(enum.IntEnum):
    """The networks that share each node's connection to the switch."""

    INTERCONNECT = 0
    TEST = 1


class SwitchPort(Value):
    """A port of the switch."""

    kind: PortKind
    node: int
    """For CLUSTER, the number of the cluster's uplink, 0 being that of its first address. For a
    trunk, the number of the remote host, or 0 on a remote host."""


_NOWHERE = SwitchPort(PortKind.NODE, 0)


class PortStats(Value):
    """A port's counters since it was attached; `frames_in` counts the frames from its peer.

    A `malformed` frame has an invalid length, a `spoofed` one has another sender's address, and an
    `unknown` one has no receiver. `faulted` frames were dropped on purpose, and `full` ones because
    the receiver's queue was full. `held` frames waited for buffer space.
    """

    frames_in: int
    frames_out: int
    malformed: int
    spoofed: int
    unknown: int
    faulted: int
    full: int
    held: int


class Switch:
    """A running switch. Make one with `Switch.running()`."""

    def __init__(self, process: asyncio.subprocess.Process, control: socket.socket) -> None:
        self._process = process
        self._control = control
        self._answers: deque[asyncio.Future[tuple[int, PortStats]]] = deque()
        """For each pending request: an errno, and the counters."""
        self._room = asyncio.Semaphore(MOST_PENDING)
        self._closed: list[SwitchPort] = []
        self._changes = Changes()
        self._lost: SwitchLost | None = None
        self._ports: set[SwitchPort] = set()
        self._faults = dict.fromkeys(Network, Faults())
        self._drafting = asyncio.Lock()
        self._apart: set[int] = set()
        """The nodes that reach no other node, whatever the faults."""
        self.followers: list[Callable[[Faults, Network], Awaitable[None]]] = []
        """Functions that each pass the faults on to the switch of a remote host."""

    @classmethod
    @contextlib.asynccontextmanager
    async def running(
        cls, program: Path | None = None, replay: Sequence[int] = ()
    ) -> AsyncIterator[Self]:
        """Run a switch for the duration of the block; the switch also exits with this process.

        `replay` are the descriptors for the switch's option of that name.
        """
        path = program or await asyncio.to_thread(native.program, "switch")
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        with ours:
            with theirs:
                process = await asyncio.create_subprocess_exec(
                    path,
                    *(["--replay", *map(str, replay)] if replay else []),
                    pass_fds=replay,
                    stdin=theirs.fileno(),
                    stdout=asyncio.subprocess.DEVNULL,
                    stderr=asyncio.subprocess.PIPE,
                    # Ctrl-C at the terminal is for the supervisor, which stops the nodes first.
                    start_new_session=True,
                )
            switch = cls(process, ours)
            try:
                ours.setblocking(False)
                asyncio.get_running_loop().add_reader(ours, switch._read)
                yield switch
            finally:
                await switch._end()

    @property
    def pid(self) -> int:
        """The switch's process ID."""
        return self._process.pid

    async def attach(self, node: int) -> socket.socket:
        """Give `node` a port and return its end, an inheritable socket for vec0:transport=fd.

        The caller closes its copy as soon as the node has it, or the node's death is not noticed.
        """
        wire, port = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        # Only the buffer for sending counts with Unix sockets.
        wire.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SOCKET_BUFFER_BYTES)
        port.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, SWITCH_BUFFER_BYTES)
        with port:
            try:
                await self._ask(_ATTACH, SwitchPort(PortKind.NODE, node), fd=port.fileno())
            except BaseException:
                wire.close()
                raise
        return wire

    async def attach_stream(self, port: SwitchPort, stream: socket.socket) -> None:
        """Attach `stream`, which has length-prefixed frames, as an uplink; close our copy."""
        with stream:
            await self._ask(_ATTACH, port, fd=stream.fileno())

    async def attach_trunk(self, number: int, reading: int, writing: int) -> None:
        """Attach two pipes that are connected to another host's switch."""
        await self._ask(_ATTACH, SwitchPort(PortKind.TRUNK, number), fd=writing)
        await self._ask(_ATTACH, SwitchPort(PortKind.TRUNK_IN, number), fd=reading)

    async def detach_trunk(self, number: int) -> None:
        """Detach a trunk."""
        await self._ask(_DETACH, SwitchPort(PortKind.TRUNK_IN, number))
        await self._ask(_DETACH, SwitchPort(PortKind.TRUNK, number))

    async def route(self, node: int, trunk: int) -> None:
        """Let `node` send and receive through a trunk, until the node is detached."""
        await self._ask(_ROUTE, SwitchPort(PortKind.NODE, node), trunk)

    async def detach(self, node: int) -> None:
        """Detach the port of `node` and its uplink; nothing happens if there is none."""
        await self._ask(_DETACH, SwitchPort(PortKind.NODE, node))
        await self._ask(_DETACH, SwitchPort(PortKind.UPLINK, node))

    async def detach_stream(self, port: SwitchPort) -> None:
        """Detach an uplink."""
        await self._ask(_DETACH, port)

    async def direct(self, node: int) -> None:
        """Make `node` the director while the node has its port; 0 means no director."""
        await self._ask(_DIRECT, SwitchPort(PortKind.NODE, node))

    async def route_address(self, address: str | None, uplink: int) -> None:
        """Route packets from this cluster address through the cluster's `uplink`.

        With None, no address uses that uplink any more.
        """
        packed = (_MAPPED + pack(address))[-16:] if address else bytes(16)
        await self._ask(
            _SOURCE, SwitchPort(PortKind.CLUSTER, uplink), *struct.unpack("=4I", packed)
        )

    async def publish(self, protocol: int, number: int, uplink: int, source: int = 0) -> None:
        """Route answers from this port through the cluster's `uplink`.

        `source` is the uplink of the answers' address, which they use if `uplink` is 0.
        """
        await self._ask(
            _PUBLISH, SwitchPort(PortKind.CLUSTER, uplink), protocol << 16 | number, source
        )

    async def send(self, node: int, frame: bytes) -> None:
        """Send a frame to `node`, if the node has a port. The network's faults do not apply."""
        await self._ask(_SEND, SwitchPort(PortKind.NODE, node), frame=frame)

    async def apply(self, faults: Faults, network: Network = Network.INTERCONNECT) -> None:
        """Atomically replace the current faults of a network with `faults`."""
        self._faults[network] = faults
        await self.repeat_faults(network)

    async def repeat_faults(self, network: Network = Network.INTERCONNECT) -> None:
        """Give a network's current faults to this switch and its followers."""
        async with self._drafting:
            faults = self._faults[network]
            if network is Network.INTERCONNECT:
                sides = [group - self._apart for group in faults.groups]
                groups = *filter(None, sides), *(frozenset({node}) for node in self._apart)
                faults = Faults(groups, faults.links)
            senders = *self.followers, self._send_faults
            await asyncio.gather(*(send(faults, network) for send in senders))

    async def keep_apart(self, nodes: Collection[int]) -> None:
        """Cut off each of `nodes`, and no other node."""
        self._apart = set(nodes)
        await self.repeat_faults()

    async def _send_faults(self, faults: Faults, network: Network) -> None:
        await self._draft(faults)
        await self._ask(_COMMIT, _NOWHERE, network)

    async def count_frames(self, faults: Faults) -> int:
        """Return the number of test network frames seen on the links that `faults` affects."""
        async with self._drafting:
            await self._draft(faults)
            return (await self._ask(_COUNT, _NOWHERE)).faulted

    async def _draft(self, faults: Faults) -> None:
        await self._ask(_CLEAR, _NOWHERE)
        for number, group in enumerate(faults.groups, start=1):
            for node in group:
                await self._ask(_GROUP, SwitchPort(PortKind.NODE, node), number)
        # ALL is (0, 0) and so comes first: the switch overwrites every pair with that fault.
        for (sender, receiver), fault in sorted(faults.links.items()):
            values = receiver, fault.drop_ppm, fault.delay_us, fault.jitter_us
            await self._ask(_LINK, SwitchPort(PortKind.NODE, sender), *values)
            if fault.reorder_ppm or fault.duplicate_ppm:
                shares = receiver, fault.reorder_ppm, fault.duplicate_ppm
                await self._ask(_DISORDER, SwitchPort(PortKind.NODE, sender), *shares)

    async def use_only_test_network(self) -> None:
        """Apply the test network's faults to all frames between nodes, for standalone nodes."""
        await self._ask(_SEPARATE, _NOWHERE)

    async def capture(self, files: tuple[Path, Path]) -> None:
        """Record the test network's frames as pcap records, in two files that take turns."""
        for number, path in enumerate(files):
            with path.open("wb") as file:
                await self._ask(_CAPTURE, _NOWHERE, number, fd=file.fileno())

    async def stats(self) -> dict[SwitchPort, PortStats]:
        """Return the counters of each port."""
        ports = sorted(self._ports, key=lambda port: (port.kind, port.node))
        return {port: await self._ask(_STATS, port) for port in ports}

    async def wait_closed(self) -> SwitchPort:
        """Wait until the peer of a port has closed it, and return that port, each only once.

        Raises SwitchLost when the switch itself exits.
        """
        while not self._closed:
            if self._lost:
                raise self._lost
            await self._changes.wait()
        return self._closed.pop(0)

    async def _end(self) -> None:
        self._lose("ended")
        with contextlib.suppress(ProcessLookupError):
            self._process.kill()
        # Not wait(): it leaves the pipe of stderr open.
        await self._process.communicate()

    async def _ask(
        self, kind: int, port: SwitchPort, *values: int, fd: int | None = None, frame: bytes = b""
    ) -> PortStats:
        fields = [kind, port.kind, port.node, *values]
        request = _REQUEST.pack(*fields, *[0] * (8 - len(fields)))
        async with self._room:
            refusal, stats = await self._exchange(request, frame, fd)
        self._note(kind, port, refusal)
        return stats

    async def _exchange(
        self, request: bytes, frame: bytes, fd: int | None
    ) -> tuple[int, PortStats]:
        if self._lost:
            raise self._lost
        try:
            socket.send_fds(self._control, [request, frame], [] if fd is None else [fd])
        except OSError as error:
            raise self._lose(error.strerror or "gone") from error
        answer: asyncio.Future[tuple[int, PortStats]] = asyncio.get_running_loop().create_future()
        self._answers.append(answer)
        try:
            async with asyncio.timeout(ANSWER_DEADLINE_S):
                return await answer
        except TimeoutError as error:
            raise self._lose(f"no answer in {ANSWER_DEADLINE_S} s") from error

    def _note(self, kind: int, port: SwitchPort, error: int) -> None:
        """Raise the switch's error, or update the set of ports."""
        if error == errno.EEXIST:
            raise SsiError(f"node{port.node} already has a port on the switch")
        if error:
            raise SsiError(f"the switch refused node{port.node}: {os.strerror(error)}")
        if kind in (_ATTACH, _DETACH):
            # A pending close event is about the port's former peer.
            self._closed = [other for other in self._closed if other != port]
            self._ports.discard(port)
        if kind == _ATTACH:
            self._ports.add(port)

    def _read(self) -> None:
        """Receive one message from the switch; an empty message means that the switch exited."""
        try:
            message = self._control.recv(_REPORT.size + 1)
        except BlockingIOError:
            return
        except OSError:
            message = b""
        if not message:
            self._lose("exited unexpectedly")
            return
        if len(message) != _REPORT.size:
            self._lose(f"the switch sent {len(message)} bytes, not {_REPORT.size}")
            return
        kind, port_kind, node, error, *counters = _REPORT.unpack(message)
        if kind == _CLOSED:
            port = SwitchPort(PortKind(port_kind), node)
            self._ports.discard(port)
            self._closed.append(port)
            self._changes.notify()
        elif self._answers:
            answer = self._answers.popleft()
            # The future is done already if the caller was cancelled.
            if not answer.done():
                answer.set_result((error, PortStats(*counters)))

    def _lose(self, why: str) -> SwitchLost:
        """Give up on the switch: fail all pending requests and waits."""
        if not self._lost:
            asyncio.get_running_loop().remove_reader(self._control)
            self._lost = SwitchLost(f"the network switch (process {self.pid}): {why}")
            self._changes.notify()
        for answer in self._answers:
            if not answer.done():
                answer.set_exception(self._lost)
        self._answers.clear()
        return self._lost

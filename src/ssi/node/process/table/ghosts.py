# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver of this node's ghost processes, which represent processes that run elsewhere.

It turns their connections and other nodes' requests into events, and carries out the effects;
lifecycle/ghost.py makes the decisions. A ghost operates on local descriptors for its body, and
reports the signals that it receives.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import itertools
import os
import signal
from collections.abc import Callable, Collection, Iterable

from ssi.common.errors import ProtocolError, SsiError
from ssi.node.base.caller import MAX_PID
from ssi.node.base.waiting import wait_until
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.ioproxy.ioproxy import IoProxy
from ssi.node.process.lifecycle import ghost as life
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.effects import Do, Effect, Poll, Send, Share, TellGhost
from ssi.node.process.lifecycle.ghost import BACK_S, Ghost, GhostPhase, Sight
from ssi.node.process.lifecycle.orders import (
    ANSWERED,
    CONTINUED,
    GhostOrder,
    GhostReport,
    is_final,
    pack_order,
    parse_report,
    parse_signal,
)
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.table.driver import Driver
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.recent import Recent
from ssi.node.userland import local
from ssi.node.userland.local import Output

STOPS_S = 5.0
STOPPED = signal.SIGSTOP << 8 | 0x7F
"""A wait status."""
STATUSES = range(CONTINUED + 1)


class Ghosts(Driver[Ghost]):
    """The table of this node's ghost processes, intermediate ghosts and child proxies.

    A ghost is a user's process, so ssid checks its reports. A result counts only for a request to
    that ghost, and a fork takes over the record only if it belongs to the reporting user.

    A PID may have been reused. Once a record's start time is known, it must therefore match before
    ssid kills the process or accepts its connection.
    """

    def __init__(
        self, cluster: Cluster, ics: Ics, io_proxy: IoProxy, rpc: Rpc, kernel: LocalKernel
    ) -> None:
        super().__init__(Ghost, "ghosts", rpc, kernel)
        self._io_proxy = io_proxy
        self._outputs: dict[Cell[Ghost], Output] = {}
        self._numbers = itertools.count(1)
        self._calls: dict[int, tuple[str, bytes]] = {}
        """The ghost's ID and the packed request, for each result that a body is waiting for."""
        self._results: dict[int, tuple[int, bytes]] = {}
        self.lost = Recent(self._directory.with_name("lost-bodies"))
        """The start times of the ghosts whose bodies have died with their nodes."""
        self.replacement_ends = Recent(self._directory.with_name("held-ends"))
        """The wait statuses of replacement ghosts, for parents that migrate before reaping them."""
        self.dismissed: set[int] = set()
        """The replacement ghosts whose exit does not mean that their bodies have exited."""
        self.listing: set[int] = set()
        """The nodes whose bodies are getting replacement ghosts. Their reports must wait."""
        self.recalled: set[str] = set()
        """The IDs of the ghosts that are becoming their bodies. Their bodies' reports must wait,
        because the ghost returns if the migration fails."""
        self.on_orphan: Callable[[Cell[Ghost]], object] = lambda _: None
        """Called when the parent of a child proxy has exited."""
        self.on_doubt: Callable[[Cell[Ghost]], object] = lambda _: None
        """Called when it is uncertain whether any node reports on a child proxy's child."""
        for ghost in self.cells:
            # The previous ssid has recorded a replacement ghost, and died before starting it.
            is_unborn = ghost.now.held and not ghost.now.start_time
            is_missing = is_unborn and not self._kernel.exists(ghost.now.pid)
            self.apply(ghost, life.on_forget if is_missing else life.on_restart)
        self.follow(cluster)
        ics.serve(
            messages.OrderGhost.answered_by(self._answer_do),
            messages.DescriptorClosed.answered_by(self._answer_close),
            messages.BodyChanged.answered_by(self._answer_state),
            messages.UsersEnded.answered_by(self._answer_end),
            messages.BodyMoves.answered_by(self._answer_moved),
            messages.FindBody.answered_by(self._answer_where),
        )

    @property
    def pids(self) -> set[int]:
        """The PIDs of all ghosts, including killed ghosts that still exist."""
        return {ghost.pid for ghost in self if ghost.phase is not GhostPhase.DEAD}

    # -- effects ---------------------------------------------------------------------------------

    def _act(self, cell: Cell[Ghost], effect: Effect) -> None:  # noqa: C901 - one case for each effect
        ghost, output = cell, self._outputs.get(cell)
        match effect:
            case TellGhost() if output:
                self._tell(ghost, output, effect)
            case Send():
                self._tasks.spawn(self._send(ghost, effect, life.on_answer))
            case Poll() if effect.delay_s:
                asyncio.get_running_loop().call_later(effect.delay_s, self._poll, ghost, effect)
            case Poll():
                self._poll(ghost, effect)
            case Share(pid=None):
                self._io_proxy.forget_ghost(ghost.now.id)
            case Share(pid=int(pid)):
                self._io_proxy.share_ghost(ghost.now.id, pid)
            case Do.EXPLAIN if output:
                self.lost.put(ghost.now.pid, ghost.now.start_time)
                output.warn(f"onnode: node{ghost.now.node} was lost\r\n")
            case Do.WAKE | Do.RESUME:
                self._kernel.wake(ghost.now.pid, quietly=effect is Do.WAKE)
            case Do.KILL if self._kernel.look(ghost.now) is not Sight.NOTHING:
                self._kernel.kill(ghost.now.pid)
            case Do.SEEK:
                self.on_doubt(ghost)
            case Do.AWAIT_REAPED:
                here = self._rpc.node
                self._then(
                    self._kernel.wait_reaped(ghost.now.pid),
                    ghost,
                    lambda it: life.on_reaped(it, here),
                )

    def _tell(self, ghost: Cell[Ghost], output: Output, tell: TellGhost) -> None:
        if tell.order is GhostOrder.CLOSE:
            self._io_proxy.close_descriptor(ghost.now.id, tell.fd)
        output.order(pack_order(**tell._asdict()))
        if tell.order is GhostOrder.STATE:
            # Let the ghost run first: its parent waits for the ghost, not for ssid's other work.
            self._kernel.yield_cpu()

    def _poll(self, ghost: Cell[Ghost], poll: Poll) -> None:
        if ghost.now.poll == poll:
            self.apply(ghost, life.on_seen, poll, self._kernel.look(ghost.now))

    # -- the ghost's connection ------------------------------------------------------------------

    def recognize(self, pid: int, keeps: int) -> Cell[Ghost] | None:
        """Return the record of a process that connects, which may be a fork of ghost `keeps`."""
        if keeps and (before := self.find(keeps)) and before.now.left_by >= 0:
            # The previous ssid has missed the fork's report.
            self._pass_to(before, pid, before.now.left_by)
        ghost = self.find(pid)
        if ghost and self._kernel.look(ghost.now) is Sight.NOTHING:
            self.apply(ghost, life.on_end)
            return None
        return ghost

    async def attend(self, ghost: Cell[Ghost], request: local.LocalRequest, output: Output) -> None:
        """Receive a ghost's reports until the ghost exits."""
        self._outputs[ghost] = output
        try:
            for key, packed in self._calls.values():
                if key == ghost.now.id:
                    output.order(packed)
            self.apply(
                ghost, life.on_connect, ghost.now.start_time or self._kernel.start_of(ghost.now.pid)
            )
            is_intermediate = ghost.now.kind is life.GhostKind.INTERMEDIATE
            if is_intermediate and not self._kernel.list_children(request.pid):
                self.apply(ghost, life.on_alone)  # the report has gone to an earlier ssid
            # A parent that exited during its child's migration did not notify the child proxy.
            if (
                ghost.now.kind is life.GhostKind.CHILD_PROXY
                and self._kernel.parent_of(request.pid) == 1
            ):
                self.on_orphan(ghost)
            # This task is cancelled when the ghost exits. Until then, a stopped ghost may have to
            # be woken.
            while True:
                self._take_report(ghost, await request.inbox.receive_report(), request.uid)
        finally:
            del self._outputs[ghost]
            self.apply(ghost, life.on_end)

    def _take_report(self, ghost: Cell[Ghost], report: bytes, uid: int) -> None:
        kind, number, result, data = parse_report(report)
        match kind:
            case GhostReport.RESULT if self._calls.get(number, [""])[0] == ghost.now.id:
                self._results[number] = result, data
                self.changes.notify()
            case GhostReport.AWAKE:
                self.apply(ghost, life.on_awake, number)
            case GhostReport.DESCRIPTOR_HOLDER:
                self._kernel.hit("ghost-kept")
                self._pass_to(ghost, result, uid)
            case GhostReport.SIGNAL:
                self.apply(ghost, life.on_signal, number, parse_signal(data))
            case GhostReport.ORPHAN if ghost.now.kind is life.GhostKind.CHILD_PROXY:
                self.on_orphan(ghost)
            case GhostReport.ORPHAN:
                self.apply(ghost, life.on_orphan, self._kernel.read_shown_parent(ghost.now.pid))
            case GhostReport.CHILD if (
                ghost.now.adopted and 0 < number <= MAX_PID and result in STATUSES
            ):
                self._take_child(ghost, number, result)
            case GhostReport.REAPED:
                self.apply(ghost, life.on_child_reaped, number)
            case GhostReport.ALONE:
                self.apply(ghost, life.on_alone)

    def _take_child(self, ghost: Cell[Ghost], pid: int, status: int) -> None:
        # A ghost could report any PID.
        is_child = pid not in ghost.now.dropped and self._kernel.parent_of(pid) == ghost.now.pid
        if is_child and os.WIFSTOPPED(status) and (stops := self._kernel.read_stops(pid)):
            self.apply(ghost, life.on_child_stop, pid, status, stops.count)
        else:
            usage = self._kernel.read_total(pid) if is_child and is_final(status) else ()
            self.apply(ghost, life.on_child, pid, status, usage)

    def _pass_to(self, ghost: Cell[Ghost], pid: int, uid: int) -> None:
        """Make the fork `pid` the ghost, if the fork belongs to the reporting user `uid`."""
        try:
            start_time = self._kernel.start_of(pid)
            if self.find(pid) or self._kernel.read_caller(pid).uids[1] != uid:
                raise ProtocolError(f"{pid} as the descriptor holder of {ghost.now.pid}")
        except (OSError, ValueError, IndexError):
            return  # the fork has just exited
        # The I/O proxy takes the descriptors as root, so the fork must run the ghost's program.
        fork = dataclasses.replace(ghost.now, pid=pid, start_time=start_time)
        if self._kernel.look(fork) is life.Sight.GHOST:
            self.apply(ghost, life.on_fork, pid, start_time)

    async def settle(self, ghost: Cell[Ghost]) -> None:
        """Wait until the ghost has been sent its requests, which the next ssid would lose."""
        await self.wait_for(lambda: ghost.now.over or not ghost.now.orders)

    async def follow_change(self, ghost: Cell[Ghost]) -> None:
        """Wait until the ghost has stopped or continued, so that its parent sees each change."""
        await self.wait_for(lambda: ghost.now.over or ghost.now.change is None, timeout_s=STOPS_S)

    # -- migrations and job control --------------------------------------------------------------

    def resume(self, pids: Iterable[int]) -> None:
        """Continue the ghosts among `pids` before their bodies continue.

        SIGCONT makes the kernel discard pending stop signals. A later SIGCONT would therefore
        discard a ^Z that the user types as soon as the body continues.
        """
        for pid in pids:
            if (ghost := self.find(pid)) and self._kernel.is_stopped(pid):
                self.apply(ghost, life.on_resume)

    async def stop_again(self, ghost: Cell[Ghost]) -> None:
        """Stop a ghost that had to run although its body is stopped."""
        self.apply(ghost, life.on_status, STOPPED)
        await self.follow_change(ghost)

    async def send_home(self, ghost: Cell[Ghost], move: str) -> None:
        """Tell the ghost to become its body in the migration `move`; raises OSError, SsiError."""
        pid = ghost.now.pid

        def is_awake() -> bool:
            # A ghost that stopped before reading the request would have no record, and would never
            # be woken.
            if self._kernel.is_stopped(pid):
                self._kernel.wake(pid)
                return False
            return ghost.now.over or (ghost.now.connected and not ghost.now.stops)

        if not await wait_until(is_awake, timeout_s=BACK_S) or not ghost.now.body_node:
            raise SsiError("its ghost process has been killed")
        kept = ghost.now.users.kept
        self.apply(ghost, life.on_home, move)
        if not await self.wait_for(
            lambda: ghost.now.pid != pid or ghost.now.over, timeout_s=BACK_S
        ):
            raise SsiError("its ghost process could not fork")
        if not ghost.now.over:
            self._io_proxy.share_ghost(ghost.now.id, ghost.now.pid, kept)

    def take_back(self, ghost: Cell[Ghost]) -> None:
        """Restore the earlier record of a ghost that has failed to become its body."""
        if holder := self.get(ghost.now.id):
            self.apply(holder, life.on_forget)
            if holder.now.pid != ghost.now.pid:
                self._act(holder, Do.KILL)
        self._enter(ghost)

    def release(self, needy: Collection[int]) -> None:
        """Kill the ghosts whose bodies continue after this node has left.

        A command of `onnode` that needs its ghost gets this node's SIGTERM instead.
        """
        for ghost in self.cells:
            if ghost.now.found_by and (ghost.now.adopted or ghost.now.pid not in needy):
                self.dismiss(ghost)

    def dismiss(self, ghost: Cell[Ghost]) -> None:
        """Kill a ghost whose body lives on."""
        if ghost.now.held:
            self.dismissed.add(ghost.now.pid)
        self.apply(ghost, life.on_kill)

    # -- requests from a body's node -------------------------------------------------------------

    async def _answer_do(self, request: messages.OrderGhost, call: Call) -> tuple[int, bytes]:
        if request.order not in ANSWERED:
            raise ProtocolError(f"the order {request.order.name} has no answer")

        def is_useless() -> bool:
            # A failed return migration replaces the record.
            now = self.get(request.id)
            return now is None or now.now.over or not now.now.has_descriptors

        ghost = self.get(request.id)
        if not ghost or is_useless() or not ghost.now.is_used_by(call.node):
            return -errno.EIO, b""
        number = next(self._numbers)
        packed = pack_order(
            request.order,
            number=number,
            fd=request.fd,
            value=request.value,
            size=request.size,
            flags=request.flags,
            data=request.data,
        )
        self._calls[number] = ghost.now.id, packed
        try:
            # A disconnected ghost receives the request when it reconnects.
            if output := self._outputs.get(ghost):
                output.order(packed)
            await self.wait_for(lambda: number in self._results or is_useless())
            return self._results.get(number, (-errno.EIO, b""))
        finally:
            del self._calls[number]
            self._results.pop(number, None)

    async def _answer_close(self, request: messages.DescriptorClosed, call: Call) -> None:
        if ghost := self.get(request.id):
            self.apply(ghost, life.on_close, call.node, request.fd)
            await self.settle(ghost)

    async def _answer_end(self, request: messages.UsersEnded, call: Call) -> None:
        if ghost := self.get(request.id):
            self.apply(ghost, life.on_users_end, call.node)
            await self.settle(ghost)

    async def _answer_state(self, request: messages.BodyChanged, call: Call) -> None:
        await self.wait_for(lambda: call.node not in self.listing)
        await self.wait_for(lambda: request.id not in self.recalled)
        if ghost := self.get(request.id):
            # The body's node forgets a body that has exited, and would execute a repeated start.
            await self.locate(ghost.now.pid, Transit.STARTING)
            uid = -1
            if request.others or ghost.now.users.others:
                with contextlib.suppress(ProcessLookupError):
                    uid = self._kernel.read_caller(ghost.now.pid).uids[1]
            if ghost.now.body_node == call.node:
                self._kernel.raise_total(ghost.now.pid, request.usage)
            self.apply(ghost, life.on_body_change, call.node, request, uid)
            await self.follow_change(ghost)

    async def _answer_moved(self, request: messages.BodyMoves, call: Call) -> bool:
        await self.wait_for(lambda: call.node not in self.listing)
        if ghost := self.get(request.id):
            # The source would forget the body, and execute a repeated start.
            await self.locate(ghost.now.pid, Transit.STARTING)
            if self._rpc.is_alive(request.node):
                self.apply(ghost, life.on_move, call.node, request)
        return ghost is not None and ghost.now.body_node == request.node

    async def _answer_where(self, request: messages.FindBody, _: Call) -> int:
        if (ghost := self.get(request.id)) and ghost.now.node == request.dead:
            # A late request of the dead node must not move the body any more.
            self.apply(ghost, life.on_node_lost)
        return ghost.now.body_node if ghost else 0

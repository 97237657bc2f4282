# SPDX-License-Identifier: GPL-2.0-or-later
"""Forwards intercepted system calls on remote PIDs to the node that runs the process.

listener.py receives the calls. This module locates the process and implements signals;
attributes.py, priorities.py and pidfds.py register the handlers of other calls.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import os
import signal
import time
from collections.abc import Awaitable, Callable
from typing import TypeVar

from ssi.common.errors import NodeLost
from ssi.node.base.caller import MAX_PID, read_caller, read_memory
from ssi.node.base.pids import origin_of
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.ics.ics import Ics
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc
from ssi.node.process.calls.listener import CONTINUE, CallVerdict, HeldCall, Judge
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.signals import INFO_SIZE, MAX_SIGNAL, Sending
from ssi.node.process.service.processes import ARRIVES_S
from ssi.node.process.table import inquiries
from ssi.node.process.table.inquiries import NOBODY, Inquiry, Refusal, Reply, Signal, reply_to
from ssi.node.process.table.kernel import LocalKernel
from ssi.node.process.table.location import Locator
from ssi.node.userland.launcher import Launcher

REMEMBERED = 1000
STARTS_S = 5.0
TAKEN = Reply()

R = TypeVar("R", bound=Inquiry)
S = TypeVar("S", bound=Signal)

# x86-64
SYS_KILL = 62
SYS_TKILL = 200
SYS_TGKILL = 234
SYS_RT_SIGQUEUEINFO = 129
SYS_RT_TGSIGQUEUEINFO = 297


class RemoteCalls:
    """Decides the results of intercepted system calls, and answers other nodes' inquiries."""

    def __init__(
        self, cluster: Cluster, rpc: Rpc, launcher: Launcher, locator: Locator, ics: Ics
    ) -> None:
        self._cluster = cluster
        self._rpc = rpc
        self._launcher = launcher
        self._locator = locator
        self._kernel = locator.kernel
        self._sent: dict[str, Reply] = {}
        """The results of sent signals, so that ssid sends no signal twice."""
        self.judges: dict[int, Judge] = {
            SYS_KILL: self._kill,
            SYS_TKILL: self._tkill,
            SYS_TGKILL: self._tgkill,
            SYS_RT_SIGQUEUEINFO: self._sigqueue,
            SYS_RT_TGSIGQUEUEINFO: self._tgsigqueue,
        }
        """The handler for each system call number."""
        ics.serve(
            Signal.answered_by(self.pass_on(self._answer_signal)),
            inquiries.SignalThread.answered_by(self.pass_on(self._answer_signal_thread)),
            inquiries.SignalGroup.answered_by(self._answer_signal_group),
            inquiries.SignalAll.answered_by(self._answer_signal_all),
            inquiries.WasSent.answered_by(self._answer_sent),
            inquiries.Locate.answered_by(self.pass_on(self._answer_locate)),
        )

    async def judge(self, call: HeldCall) -> CallVerdict:
        """Return the decision on `call`."""
        judge = self.judges.get(call.number)
        if judge is None:
            return CONTINUE
        try:
            verdict = await judge(call)
        except ProcessLookupError:
            return CallVerdict(error=errno.ESRCH)
        except OSError as error:
            return CallVerdict(error=error.errno or errno.EIO)
        if verdict is not CONTINUE:
            self._locator.acted_s = time.monotonic()
        return verdict

    async def find(self, pid: int) -> int | None:
        """Return the node on which process `pid` runs; None if there is none.

        A PID that is private to each node refers to the process on this node.
        """
        reply = await self.ask_where(inquiries.Locate(pid))
        return None if reply.error else reply.node

    async def ask_where(self, request: Inquiry) -> Reply:
        """Ask the node that knows where the process is; ask all nodes if that node is dead."""
        if not 0 < request.pid <= MAX_PID:
            return NOBODY
        home, may_be_stale = origin_of(request.pid), self._locator.is_left_behind(request.pid)
        if may_be_stale and home != self._locator.node and self._rpc.is_up(home):
            # Only the home node learns of every migration.
            reply, may_be_stale = await self._rpc.ask_or(home, request, NOBODY), False
            if reply.error != errno.ESRCH:
                return reply
        # A booting node may not have learnt yet of the processes from its last boot.
        may_be_stale |= self._rpc.is_coming(home) and home != self._locator.node
        if self._rpc.is_alive(self._locator.find(request.pid)):
            with contextlib.suppress(NodeLost):
                reply = await self._ask_started(request)
                if reply.error != errno.ESRCH or not may_be_stale:
                    return reply
        return await self._ask_each(sorted(self._rpc.alive), request)

    async def _ask_each(self, nodes: list[int], request: Inquiry) -> Reply:
        """Return the reply of the first node that has the process."""
        reply = NOBODY
        for one in nodes:
            reply = await self._rpc.ask_or(one, request, NOBODY)
            if reply.error != errno.ESRCH:
                break
        return reply

    async def _answer_locate(self, request: inquiries.Locate) -> Reply:
        return Reply(result=request.pid) if self._kernel.exists(request.pid) else NOBODY

    def pass_on(
        self, answer: Callable[[R], Awaitable[Reply]]
    ) -> Callable[[R, Call], Awaitable[Reply]]:
        """Return a handler that answers a request about a process, or asks the body's node.

        `answer` may raise ProcessLookupError or Refusal.
        """

        async def pass_on(request: R, call: Call) -> Reply:
            is_hidden = request.pid in self._locator.kept
            if isinstance(request, Signal) and (is_hidden or self._is_another(request)):
                return NOBODY
            request = self._readdress(request, call)
            if isinstance(request, Signal) and (reply := await self._await_move(request)):
                return reply
            await self._await_replacement(request.pid)
            # A starting ghost may be stopped, so `_ask_started` waits for it, with a timeout.
            later = Transit.STARTING if self._locator.is_ghost(request.pid) else Transit.NONE
            node = await self._locator.locate(request.pid, request.WAITS_OUT & ~later)
            if node != self._locator.node and self._locator.is_ghost(request.pid):
                try:
                    there = await self._ask_started(request)
                except NodeLost:
                    there = NOBODY
                if there.error == errno.ESRCH and await self._has_come_home(request):
                    return await pass_on(request, call)
                return await self._ask_around(request, there, call)
            if self._locator.only_holds_pid(request.pid) or self._locator.is_dead_copy(request.pid):
                return NOBODY
            try:
                reply = await answer(request)
            except ProcessLookupError:
                reply = NOBODY
            except Refusal as error:
                reply = Reply(error.number, text=str(error))
            return dataclasses.replace(reply, node=self._locator.node)

        return pass_on

    async def _await_replacement(self, pid: int) -> None:
        """Wait while this node recreates its lost ghosts, if `pid` could be one of them."""
        ghosts = self._locator.ghosts

        def is_decided() -> bool:
            return not ghosts.listing or self._locator.is_ghost(pid) or self._kernel.exists(pid)

        if origin_of(pid) == self._locator.node and not is_decided():
            await ghosts.changes.wait_for(is_decided)

    def _readdress(self, request: R, call: Call) -> R:
        """Readdress a request to a local body whose PID differs from its ghost's.

        Otherwise the local ghost or child proxy with that PID would forward the request for ever.
        """
        pid = request.pid
        homes = {call.node} if self._rpc.is_up(origin_of(pid)) else {call.node, 0}
        for body in self._locator.bodies:
            is_here = body.runs or (body.is_new and body.pid)
            if body.ghost_pid == pid != body.pid and is_here and body.home in homes:
                return request.readdress(body.pid)
        return request

    async def _ask_around(self, request: Inquiry, there: Reply, call: Call) -> Reply:
        """Return the reply for a ghost, whose node has given the reply `there`."""
        if there.error != errno.ESRCH:
            return there
        ghost = self._locator.ghosts.find(request.pid)
        if ghost and ghost.now.awaits_child and not self._rpc.is_up(ghost.now.node):
            # The child may have outlived its home node. A remote caller asks all nodes itself.
            if call.node != self._locator.node:
                return there
            there = await self._ask_each(self._rpc.others, request)
        # A process that has exited is a zombie until reaped, and a zombie accepts signals.
        return TAKEN if there.error == errno.ESRCH and type(request) is Signal else there

    async def _has_come_home(self, request: Inquiry) -> bool:
        """Wait for the arrival of a process that has left its source; return whether it is here.

        A signal does not wait, because it has already followed the process (`_ask_started`).
        """
        if isinstance(request, Signal):
            return False
        await self._locator.locate(request.pid, Transit.RESTORING, timeout_s=ARRIVES_S)
        return not self._locator.is_ghost(request.pid)

    async def _await_move(self, request: Signal) -> Reply | None:
        """Delay a signal to a frozen body; return the reply if the signal has killed the body.

        SIGKILL aborts a migration immediately, unless it is too late for that.
        """
        pid, number, locator = request.pid, request.sending.number, self._locator
        if not number or Transit.FROZEN not in locator.transit_of(pid):
            return None
        killed = locator.bodies.find(pid) if number == signal.SIGKILL else None
        reply = reply_to(lambda: self._kernel.send(request.sending)) if killed else None
        await locator.locate(pid, Transit.FROZEN | Transit.ARRIVING)
        return reply if killed and not killed.now.has_left and not locator.is_ghost(pid) else None

    async def _locate_started(self, pid: int) -> int:
        """Locate a process once its command runs. Until then, a body is a launcher run by root."""
        past = Transit.STARTING if self._locator.is_ghost(pid) else Transit.NONE
        return await self._locator.locate(pid, past, timeout_s=STARTS_S)

    async def _ask_started(self, request: Inquiry) -> Reply:
        """Ask the node of a ghost's body, allowing for a body that is starting or has left."""
        node = await self._locate_started(request.pid)

        def has_moved_on() -> bool:
            return type(request) is Signal and self._locator.find(request.pid) != node

        try:
            reply = await self._rpc.ask(node, request)
        except NodeLost:
            if not has_moved_on():
                raise
            reply = NOBODY
        if reply.error == errno.ESRCH and has_moved_on():
            return await self._ask_started(request)
        return reply

    def _is_another(self, request: Signal) -> bool:
        """Return whether the intended process has exited and its PID has been reused."""
        if not request.start_time or origin_of(request.pid) != self._locator.node:
            return False
        return self._kernel.find_start(request.pid) != request.start_time

    def is_here(self, call: HeldCall, pid: int) -> bool:
        """Return whether the kernel can handle the call, because `pid` is the caller or is local.

        CRIU's calls refer to the copy being restored here, while the process is still on the
        source.
        """
        # The table is not enough: a new body can make calls before its launcher reports its PID.
        if self._locator.find(pid) == self._locator.node or is_thread_of(call.thread, pid):
            return True
        # A restarted ssid does not know every unfinished restore.
        return is_restorer(call.thread) or self._is_moved_zombie(pid)

    def _is_moved_zombie(self, pid: int) -> bool:
        """Return whether `pid` is a zombie that arrived with a process tree, and has no record."""
        locator, kernel = self._locator, self._kernel
        if locator.only_holds_pid(pid) or kernel.read_zombie(pid) is None:
            return False
        parent = kernel.parent_of(pid)
        return bool(origin_of(parent)) and not locator.only_holds_pid(parent)

    # -- signals ---------------------------------------------------------------------------------

    async def _kill(self, call: HeldCall) -> CallVerdict:
        pid, number = call.int_at(0), call.int_at(1)
        if pid > 0:
            return await self.send(call, pid, 0, number)
        if pid == -1:
            return await self._kill_all(call, number)
        return await self._kill_group(call, -pid or os.getpgid(call.thread), number)

    async def _tkill(self, call: HeldCall) -> CallVerdict:
        thread, number = call.int_at(0), call.int_at(1)
        if thread < 0 or thread == call.thread or self._locator.find(thread) == self._locator.node:
            return CONTINUE
        if not 0 <= number <= MAX_SIGNAL:
            return CallVerdict(error=errno.EINVAL)
        sending = Sending(thread, thread, number, b"", self._kernel.read_caller(call.thread))
        reply = await self.ask_where(self._make(inquiries.SignalThread, call, sending))
        return CallVerdict(error=reply.error)

    async def _tgkill(self, call: HeldCall) -> CallVerdict:
        pid, thread, number = (call.int_at(index) for index in range(3))
        if thread <= 0:
            return CallVerdict(error=errno.EINVAL)
        return await self.send(call, pid, thread, number)

    async def _sigqueue(self, call: HeldCall) -> CallVerdict:
        info = read_memory(call.thread, call.arguments[2], INFO_SIZE)
        return await self.send(call, call.int_at(0), 0, call.int_at(1), info)

    async def _tgsigqueue(self, call: HeldCall) -> CallVerdict:
        pid, thread, number = (call.int_at(index) for index in range(3))
        if thread <= 0:
            return CallVerdict(error=errno.EINVAL)
        info = read_memory(call.thread, call.arguments[3], INFO_SIZE)
        return await self.send(call, pid, thread, number, info)

    async def send(
        self,
        call: HeldCall,
        pid: int,
        thread: int,
        number: int,
        info: bytes = b"",
        start_time: int = 0,
    ) -> CallVerdict:
        """Send a signal to a process, or one of its threads, wherever it is.

        With `start_time`, signal only a process with that start time on its home node's clock.
        """
        if pid < 0:
            return CallVerdict(error=errno.EINVAL if thread else errno.ESRCH)
        # A `start_time` comes from a pidfd of /dev/ssi, through which the kernel cannot send.
        if not start_time and self.is_here(call, pid) and not self._must_wait(call, pid):
            return CONTINUE
        if not 0 <= number <= MAX_SIGNAL:
            return CallVerdict(error=errno.EINVAL)
        if info and is_forged(info):
            return CallVerdict(error=errno.EPERM)
        sending = Sending(pid, thread, number, info, self._kernel.read_caller(call.thread))
        request = dataclasses.replace(self._make(Signal, call, sending), start_time=start_time)
        return await self._confirm(request, await self.ask_where(request))

    def _must_wait(self, call: HeldCall, pid: int) -> bool:
        is_frozen = Transit.FROZEN in self._locator.transit_of(pid)
        return is_frozen and not is_thread_of(call.thread, pid)

    async def _confirm(self, request: Signal, reply: Reply) -> CallVerdict:
        """Correct the ESRCH of a repeated request whose first attempt killed the receivers."""
        self._kernel.hit("signal-sent")
        if reply.error == errno.ESRCH and request.sending.number and self._rpc.has_repeated:
            sent = await self._rpc.ask_all(self._rpc.alive, inquiries.WasSent(request.once))
            if any(sent.values()):
                return CallVerdict()
        return CallVerdict(error=reply.error)

    async def _answer_sent(self, request: inquiries.WasSent, _: Call) -> bool:
        return any(once.partition("/")[0] == request.once for once in self._sent)

    def _make(self, kind: type[S], call: HeldCall, sending: Sending) -> S:
        once = f"{self._cluster.boot} {call.id}"
        return kind(sending.pid, sending, os.getsid(call.thread), once)

    async def _answer_signal(self, request: Signal) -> Reply:
        if request.group and self._kernel.group_of(request.pid) != request.group:
            return NOBODY
        if request.pid in request.reached:
            return TAKEN  # the group has both this body and its ghost, under two PIDs
        return self._once(
            request,
            lambda: self._kernel.send(request.sending, session=request.session),
            Reply(reached=[request.pid]) if request.group else TAKEN,
        )

    async def _answer_signal_thread(self, request: inquiries.SignalThread) -> Reply:
        def to_thread() -> None:
            pid = self._kernel.read_caller(request.sending.thread).pid
            self._kernel.send(
                dataclasses.replace(request.sending, pid=pid), session=request.session
            )

        return self._once(request, to_thread)

    def _once(self, request: Signal, action: Callable[[], None], sent: Reply = TAKEN) -> Reply:
        """Run `action` once, even if the caller's ssid is restarted and repeats the request."""
        if request.once not in self._sent:
            if (reply := reply_to(action)).error:
                return reply  # the process may be here at the next request
            self._sent[request.once] = sent
            while len(self._sent) > REMEMBERED:
                self._sent.pop(next(iter(self._sent)))
        return self._sent[request.once]

    async def _kill_group(self, call: HeldCall, group: int, number: int) -> CallVerdict:
        """Signal a group, starting at the group's home node, which finds the members."""
        origin = origin_of(group)
        if origin in {0, self._locator.node} and not self._locator.is_spread(group):
            return CONTINUE
        if not 0 <= number <= MAX_SIGNAL:
            return CallVerdict(error=errno.EINVAL)
        if group > MAX_PID:
            return CallVerdict(error=errno.ESRCH)
        sending = Sending(group, 0, number, b"", self._kernel.read_caller(call.thread))
        request = self._make(inquiries.SignalGroup, call, sending)
        reply = await self.signal_group(request)
        # A group exists until its last zombie is reaped.
        if reply.error == errno.ESRCH and (zombies := self._list_uncollected(group)):
            reply = reply_to(lambda: _send_to(self._kernel, zombies, sending, request.session))
        return await self._confirm(request, reply)

    def _list_uncollected(self, group: int) -> list[int]:
        """Return a group's zombies whose parents run here."""
        parents = {pid: self._kernel.parent_of(pid) for pid in self._kernel.list_zombies(group)}
        return [pid for pid in parents if not self._locator.parent_proxies.is_helper(parents[pid])]

    async def signal_group(self, request: inquiries.SignalGroup) -> Reply:
        """Signal the settled members node by node, then each skipped member individually."""
        reply = await self._visit(self._list_first_nodes(request.pid), request, NOBODY)
        return await self._follow(set(reply.skipped), request, reply)

    def _list_first_nodes(self, group: int) -> set[int]:
        origin = origin_of(group)
        knows_members = self._rpc.is_alive(origin) and not self._rpc.is_coming(origin)
        return {origin} if knows_members else set(self._rpc.alive)

    async def _signal_other_group(
        self, leader: int, request: inquiries.SignalGroup, reply: Reply
    ) -> Reply:
        """Pass a group's signal to the group that its leader has under another PID."""
        ghost_pid, once = request.pid, f"{request.once}/-{leader}"
        request = dataclasses.replace(request.readdress(leader), once=once, visited=())
        # The leader has no ghost with that PID, so nothing refers to this node or follows a
        # migration.
        nodes = {self._locator.node, *self._list_first_nodes(leader)}
        other = await self._visit(nodes, request, Reply(errno.ESRCH, reached=reply.reached))
        if leader in other.skipped:  # the sender follows it, also if its ghost has died
            reply = reply.merge(Reply(errno.ESRCH, skipped=[ghost_pid]))
        return reply.merge(await self._follow(set(other.skipped) - {leader}, request, other))

    async def _follow(self, pids: set[int], request: inquiries.SignalGroup, reply: Reply) -> Reply:
        """Signal those of a group's members `pids` that the signal has not reached."""
        for pid in sorted(pids - set(reply.reached)):
            sending, once = dataclasses.replace(request.sending, pid=pid), f"{request.once}/{pid}"
            member = Signal(
                pid, sending, request.session, once, group=request.pid, reached=reply.reached
            )
            reply = reply.merge(await self.ask_where(member))
        return reply

    async def _visit(self, nodes: set[int], request: inquiries.SignalGroup, reply: Reply) -> Reply:
        """Pass a group's signal to each node in turn; return `reply` merged with the answers."""
        visited = sorted({*nodes, *request.visited})
        for node in sorted(nodes):
            passed_on = dataclasses.replace(request, visited=visited, reached=reply.reached)
            reply = reply.merge(await self._rpc.ask_or(node, passed_on, NOBODY))
        return reply

    async def _answer_signal_group(self, request: inquiries.SignalGroup, _: Call) -> Reply:
        sending, session, locator = request.sending, request.session, self._locator
        # A command may have children before its ghost hears of the start.
        starting = (ghost.pid for ghost in locator.ghosts if ghost.starts)
        awaited = [pid for pid in starting if self._kernel.group_of(pid) == sending.pid]
        await asyncio.gather(*map(self._locate_started, awaited))
        members = self._kernel.list_group(sending.pid)
        skipped = [
            pid
            for pid in members
            if locator.is_ghost(pid) or locator.transit_of(pid) & Transit.COPY
        ]
        others = {*skipped, *request.reached}
        real = [pid for pid in members if not (pid in others or locator.only_holds_pid(pid))]
        if sending.number == signal.SIGCONT:
            locator.ghosts.resume(pid for pid in members if self._kernel.session_of(pid) == session)
        # A low PID means another process on each node.
        sent = Reply(reached=[pid for pid in real if origin_of(pid)])
        reply = self._once(request, lambda: _send_to(self._kernel, real, sending, session), sent)
        reply = reply.merge(Reply(errno.ESRCH, reached=request.reached, skipped=skipped))
        nodes = locator.nodes_of_group(sending.pid, members) - {locator.node, *request.visited}
        leaders = locator.other_groups_of(sending.pid)
        reply = await self._visit(nodes, request, reply)
        # The leader may have left or arrived meanwhile.
        for leader in sorted(leaders | locator.other_groups_of(sending.pid)):
            reply = await self._signal_other_group(leader, request, reply)
        is_zombie = reply.error == errno.ESRCH and any(map(locator.is_ghost, members))
        return reply.merge(TAKEN) if is_zombie else reply

    async def _kill_all(self, call: HeldCall, number: int) -> CallVerdict:
        """Implement kill(-1): signal the user processes on all nodes, where permitted."""
        if not 0 <= number <= MAX_SIGNAL:
            return CallVerdict(error=errno.EINVAL)
        sending = Sending(1, 0, number, b"", self._kernel.read_caller(call.thread))
        request = inquiries.SignalAll(sending)
        replies = [await self._rpc.ask_or(node, request, NOBODY) for node in self._rpc.others]
        replies.append(
            reply_to(lambda: _send_to(self._kernel, self._list_all(sending.caller.pid), sending, 0))
        )
        errors = {reply.error for reply in replies}
        # As in the kernel, kill(-1) succeeds even if the caller may signal no process.
        return CallVerdict(error=errno.ESRCH if errors == {errno.ESRCH} else 0)

    async def _answer_signal_all(self, request: inquiries.SignalAll, _: Call) -> Reply:
        if not self._launcher.pid:
            if self._rpc.is_coming(self._rpc.node):
                return NOBODY
            await self._launcher.wait_connected()  # ssid has restarted
        return reply_to(lambda: _send_to(self._kernel, self._list_all(0), request.sending, 0))

    def _list_all(self, caller: int) -> list[int]:
        spared = {caller, self._launcher.pid}
        return [
            pid
            for pid in self._kernel.list_people()
            if pid not in spared and not self._locator.only_holds_pid(pid)
        ]


def is_thread_of(thread: int, pid: int) -> bool:
    """Return whether a local thread belongs to process `pid`."""
    return thread == pid or os.access(f"/proc/{pid}/task/{thread}", os.F_OK)


def is_restorer(thread: int) -> bool:
    """Return whether a thread is CRIU's and runs as root, as CRIU does in a migration."""
    try:
        return os.readlink(f"/proc/{thread}/exe").endswith("/criu") and (
            read_caller(thread).uids == (0, 0, 0)
        )
    except OSError:
        return False


def is_forged(info: bytes) -> bool:
    """Return whether a siginfo claims to come from the kernel or kill(), which is forbidden."""
    code = int.from_bytes(info[8:12], "little", signed=True)
    return code >= 0 or code == -6  # SI_TKILL


def _send_to(kernel: LocalKernel, pids: list[int], sending: Sending, session: int) -> None:
    """Signal all of `pids`; as the kernel does, raise the last error only if every send fails."""
    failed: OSError = ProcessLookupError(errno.ESRCH, "no such process")
    sent = False
    for pid in pids:
        one = Sending(pid, 0, sending.number, sending.info, sending.caller)
        try:
            kernel.send(one, session=session)
            sent = True
        except OSError as error:
            failed = error
    if not sent:
        raise failed

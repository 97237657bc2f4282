# SPDX-License-Identifier: GPL-2.0-or-later
"""The state machine of a body: a process that runs here and has its ghost on another node."""

from __future__ import annotations

import enum
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from signal import SIGKILL
from typing import Self

from ssi.node.base.pids import origin_of
from ssi.node.base.usage import Usage
from ssi.node.process.lifecycle import messages
from ssi.node.process.lifecycle.effects import Do, Send
from ssi.node.process.lifecycle.orders import CONTINUED, is_final
from ssi.node.process.lifecycle.table import Boots, TableEntry


class BodyPhase(enum.StrEnum):
    """The stage of a body's life."""

    STARTING = "starting"
    ARRIVING = "arriving"
    """The body is arriving from another node, and does not run yet."""
    HERE = "here"
    """The body runs, or has exited and its ghost does not know yet."""
    LEFT = "left"
    """The body runs on another node. The local copy is killed, or becomes an intermediate ghost."""
    OVER = "over"
    """No process is left; other processes here may still use the ghost's descriptors."""
    LINK = "link"
    """Not a body: the record links local descriptors to a remote intermediate ghost."""
    GONE = "gone"


class Leave(enum.StrEnum):
    """The progress of a body's departure. The local process may die at any of these stages."""

    NONE = "none"
    FROZEN = "frozen"
    """A migration has frozen the body. A signal would be missing from the images, and must wait."""
    RELEASED = "released"
    """The body continues on another node, but signals wait until the migration has finished."""
    DONE = "done"


class Wait(enum.Enum):
    """The state of the short wait that lets one request report a body's closes and its exit."""

    NONE = enum.auto()
    WAITS = enum.auto()
    OVER = enum.auto()


@dataclass(frozen=True, eq=False, repr=False)
class Body(TableEntry):
    """ssid's record of one body."""

    SAVED = (
        "home",
        "serial",
        "phase",
        "before",
        "pid",
        "start_time",
        "parent",
        "tty",
        "pinned",
        "devices",
        "foreground",
        "status",
        "job",
        "kept",
        "leave",
        "doomed",
        "hangs_up",
        "handles",
        "counted",
        "twins",
        "held",
        "ghost_pid",
    )

    home: int
    """The ghost's node; 0 if no ghost is left."""
    serial: int
    """The body's number on this node. A handle consists of it and a descriptor number."""
    phase: BodyPhase
    before: BodyPhase = BodyPhase.GONE
    """The phase to which a failed arrival returns."""
    pid: int = 0
    """0 until the body is started."""
    start_time: int = 0
    parent: int = 0
    """The PID of the parent proxy that is the body's parent."""
    tty: int = 0
    """The device number of the body's terminal, on the ghost's node."""
    pinned: bool = False
    devices: int = 0
    """The node whose /dev the body has."""
    foreground: int = 0
    """The local foreground group of the terminal; 0 if the body has not set one."""
    status: int | None = None
    """The body's final wait status."""
    job: str = ""
    """The body's key in its parent launcher; empty if the body replaced an existing process."""
    kept: bool = False
    """Whether a fork of the ghost remains for the processes that still use its descriptors."""
    leave: Leave = Leave.NONE
    doomed: bool = False
    """Whether the ghost has been killed."""
    hangs_up: bool = False
    """Whether the home node is lost and the body has yet to lose its parent and its terminal."""
    held: bool = False
    """Whether the home node has promised a replacement ghost.

    Its ssid may die before creating it.
    """
    handles: dict[int, int] = field(default_factory=dict)
    """How often each of the ghost's descriptors is open here."""
    counted: tuple[int, ...] = ()
    """The request numbers of the opens and closes that `handles` includes, and that may come again.

    A request is repeated after a restart of ssid or of the I/O proxy.
    """
    twins: dict[int, list[int]] = field(default_factory=dict)
    """Duplicates of a descriptor: all are closed with it."""
    ghost_pid: int = 0
    """The PID of the ghost that started the body here. The body's own PID may differ."""

    change: int = CONTINUED
    """The last stop or continuation."""
    changes: tuple[int, ...] = ()
    """The stops and continuations that have yet to be reported to the ghost."""
    closing: tuple[int, ...] = ()
    """The closed descriptors that have yet to be reported to the ghost."""
    reported: Send | None = None
    closed: Send | None = None
    """The pending report of a close. A stopped ghost may answer only once the body continues."""
    wait: Wait = Wait.NONE
    done: frozenset[Do] = frozenset()
    """The effects that are needed once per stay on this node, and that this ssid has requested."""
    route: tuple[int, bool] | None = None

    @property
    def is_gone(self) -> bool:
        return self.phase is BodyPhase.GONE

    @property
    def has_ghost_in_group(self) -> bool:
        """Whether a ghost leads a group's signal to the body. A replacement has its own group."""
        return bool(self.home) and not self.held

    @property
    def runs(self) -> bool:
        """Whether the body runs here."""
        return (
            self.phase in {BodyPhase.STARTING, BodyPhase.HERE}
            and self.pid != 0
            and self.status is None
        )

    @property
    def ends(self) -> bool:
        """Whether the body is being killed, or has exited and its ghost does not know yet."""
        return self.phase is BodyPhase.HERE and (self.doomed or self.status is not None)

    @property
    def found_by(self) -> int:
        return self.pid if self.runs else 0

    @property
    def known_as(self) -> int:
        """The PID by which its parent knows the process."""
        return self.ghost_pid or self.pid

    @property
    def is_new(self) -> bool:
        """Whether the body is starting or arriving."""
        return self.phase in {BodyPhase.STARTING, BodyPhase.ARRIVING}

    @property
    def leaves(self) -> bool:
        """Whether a migration has frozen the body and has not finished."""
        return self.leave in {Leave.FROZEN, Leave.RELEASED}

    @property
    def has_left(self) -> bool:
        """Whether the body continues on another node, even if the local copy died first."""
        return self.leave in {Leave.RELEASED, Leave.DONE}

    @property
    def is_used(self) -> bool:
        """Whether a process here has one of the ghost's descriptors open."""
        return any(self.handles.values())

    def advance(self, boots: Boots | None) -> Self:
        if self.is_gone:
            return self
        body, has_died = self.follow(self.home, boots)
        if has_died:
            # If the ghost was itself a body, its parent has seen it die, and its PID is free again.
            ghost_pid = body.ghost_pid if origin_of(body.ghost_pid) == body.home else 0
            body = replace(body, home=0, boot=(0, ""), hangs_up=True, ghost_pid=ghost_pid)
        if body.route != (route := (body.home, bool(body.foreground))):
            body = replace(body, route=route).do(Do.ROUTE)
        return _finish(_report_closes(_report(_strike(body))))  # type: ignore[return-value]


def _once(body: Body, effect: Do) -> Body:
    return body if effect in body.done else replace(body, done=body.done | {effect}).do(effect)


def _wait(body: Body) -> Body:
    return replace(body, wait=Wait.WAITS).do(Do.AWAIT_CLOSES) if body.wait is Wait.NONE else body


def _strike(body: Body) -> Body:
    """Kill the body if its ghost was killed, and hang it up if its home node is lost."""
    if body.doomed and body.pid and body.status is None:
        body = _once(body, Do.KILL)
    return _once(body, Do.HANG_UP) if body.hangs_up and not body.is_new else body


def _report(body: Body) -> Body:
    """Report the body's stops, continuations and exit, one at a time."""
    if body.phase is BodyPhase.LEFT and body.status is not None:
        return replace(body, phase=BodyPhase.OVER, kept=False).do(Do.RELEASE)
    if body.phase is not BodyPhase.HERE or body.reported:
        return body
    if body.changes:
        send = Send(body.home, messages.BodyChanged(body.id, body.changes[0], False))
        return replace(body, changes=body.changes[1:], reported=send).do(send)
    if body.status is None:
        return body
    if body.is_used and body.wait is not Wait.OVER:
        return _wait(body)
    return _once(body, Do.REPORT_GROUPS)


def _report_closes(body: Body) -> Body:
    if not body.closing or body.closed or body.phase is BodyPhase.STARTING:
        return body
    if not body.home or (
        body.phase is BodyPhase.HERE and body.status is not None and not body.is_used
    ):
        return replace(body, closing=())  # the report of the exit covers the closes
    if body.phase in {BodyPhase.HERE, BodyPhase.ARRIVING} and body.wait is not Wait.OVER:
        return _wait(body)
    send = Send(body.home, messages.DescriptorClosed(body.id, body.closing[0]))
    return replace(body, closing=body.closing[1:], closed=send).do(send)


def _finish(body: Body) -> Body:
    """Remove the record of an exited body once no process uses the ghost's descriptors."""
    is_over = body.phase is BodyPhase.OVER or (body.phase is BodyPhase.LINK and body.handles)
    if not is_over or body.is_used or body.closing or body.closed or body.leaves:
        return body
    if not body.kept or not body.home:
        return replace(body, phase=BodyPhase.GONE)
    send = Send(body.home, messages.UsersEnded(body.id))
    return replace(body, closed=send).do(send)


def _list_closing(body: Body, fds: Collection[int]) -> tuple[int, ...]:
    return tuple(one for fd in fds for one in (fd, *body.twins.get(fd, [])))


# -- the beginning -------------------------------------------------------------------------------


def on_restart(body: Body, job: tuple[int, int | None] | None, *, exists: bool) -> Body:
    """A new ssid has loaded the record. `job` has the PID and last status that a launcher knows."""
    if body.phase is not BodyPhase.ARRIVING:
        # The ghost may have missed the first report.
        closed = [fd for fd, count in body.handles.items() if not count]
        body = replace(body, closing=_list_closing(body, closed))
    if body.phase in {BodyPhase.OVER, BodyPhase.LINK}:
        return body.do(Do.RELEASE)
    if job:
        body = replace(body, pid=job[0])
        if job[1] is not None and (is_final(job[1]) or body.phase is not BodyPhase.ARRIVING):
            body = on_status(body, job[1])
    elif not body.pid:
        return on_drop(body)
    elif body.status is None:
        # Only an orphan exits without a launcher noticing. Its parent may live on another node, and
        # would take a status of 0 for success.
        body = body.do(Do.WATCH) if exists else on_status(body, SIGKILL)
    return replace(body, phase=BodyPhase.HERE) if body.phase is BodyPhase.STARTING else body


def on_return(body: Body, new: Body) -> Body:
    """The process arrives again, while other processes here still have handles of `body`."""
    handles = {fd: count for fd, count in body.handles.items() if count}
    return replace(
        new,
        serial=body.serial,
        before=BodyPhase.OVER,
        handles=handles,
        counted=body.counted,
        twins=body.twins,
    )


def on_reclaim(body: Body, new: Body) -> Body:
    """The process arrives again, and replaces its intermediate ghost."""
    return replace(
        body,
        id=new.id,
        home=new.home,
        boot=new.boot,
        tty=new.tty,
        pinned=new.pinned,
        held=new.held,
        phase=BodyPhase.ARRIVING,
        before=BodyPhase.LEFT,
        leave=Leave.NONE,
        change=CONTINUED,
        changes=(),
        closing=(),
        reported=None,
        route=None,
    )


def split_handles(body: Body) -> Body:
    """Return a record for the handles that a process left here, which keep their old ghost."""
    return Body(
        body.id,
        body.home,
        body.serial,
        BodyPhase.OVER,
        job="",
        handles=body.handles,
        counted=body.counted,
        twins=body.twins,
        closing=body.closing,
    )


def on_new_ghost(body: Body, new: Body) -> Body:
    """Like `on_reclaim`, for a process that has been on its home node and has a new ghost."""
    return replace(on_reclaim(body, new), serial=new.serial, handles={}, twins={})


def on_place(body: Body, parent: int) -> Body:
    """The body will be forked by the parent proxy `parent`."""
    return replace(body, parent=parent)


def on_start(body: Body, pid: int) -> Body:
    """The body's process exists."""
    return replace(body, pid=pid)


def on_forked(body: Body, pid: int, start_time: int) -> Body:
    """CRIU has forked the body from its real parent, so no launcher reports its exit."""
    return replace(body, pid=pid, start_time=start_time).do(Do.WATCH)


def on_begin(body: Body, start_time: int) -> Body:
    """The body runs."""
    return replace(body, phase=BodyPhase.HERE, start_time=start_time)


def on_drop(body: Body) -> Body:
    """The start or arrival has failed. A former intermediate ghost becomes one again."""
    if body.before is BodyPhase.LEFT:
        return replace(body, phase=BodyPhase.LEFT)
    return replace(body, phase=body.before, kept=False).do(Do.RELEASE)


# -- the process ---------------------------------------------------------------------------------


def on_status(body: Body, status: int) -> Body:
    """The process has stopped, continued or exited."""
    if body.status is not None or body.phase in {BodyPhase.OVER, BodyPhase.LINK}:
        return body
    if is_final(status):
        return replace(body, status=status)
    if body.phase is BodyPhase.LEFT:
        return body
    return replace(body, change=status, changes=(*body.changes, status))


def on_waited(body: Body) -> Body:
    """The wait for an exiting process's closes is over."""
    return replace(body, wait=Wait.OVER)


def on_groups_reported(body: Body, usage: Usage = ()) -> Body:
    """The groups that the body leaves behind have been reported, so its exit may follow."""
    if body.phase is not BodyPhase.HERE or body.status is None:
        return body
    send = Send(body.home, messages.BodyChanged(body.id, body.status, body.is_used, usage))
    return replace(body, reported=send).do(send)


def on_answer(body: Body, send: Send, _: object) -> Body:
    """A request has been answered, or the home node is lost."""
    request = send.request
    if send is body.closed:
        is_kept = body.kept and not isinstance(request, messages.UsersEnded)
        return replace(body, closed=None, kept=is_kept)
    if send is not body.reported or not isinstance(request, messages.BodyChanged):
        return body
    body = replace(body, reported=None)
    if is_final(request.status) and body.phase is BodyPhase.HERE:
        return replace(body, phase=BodyPhase.OVER, kept=request.others).do(Do.RELEASE)
    return body


def on_orphan(body: Body) -> Body:
    """The process's parent proxy exits, or is replaced."""
    return replace(body, parent=0).do(Do.WATCH)


def on_unpin(body: Body) -> Body:
    """The body may migrate from now on."""
    return replace(body, pinned=False)


def on_freeze(body: Body) -> Body:
    """A migration has frozen the body."""
    return replace(body, leave=Leave.FROZEN)


def on_leave(body: Body) -> Body:
    """The body continues on another node, so the local copy's death is not the body's exit."""
    phase = BodyPhase.LEFT if body.phase is BodyPhase.HERE else body.phase
    return replace(body, phase=phase, leave=Leave.RELEASED if body.leaves else Leave.DONE)


def on_move_end(body: Body) -> Body:
    """The migration has finished. If it failed, it may have woken a stopped ghost."""
    if body.leaves and body.change != CONTINUED:
        body = on_status(body, body.change)
    return replace(body, leave=Leave.DONE if body.has_left else Leave.NONE)


# -- the ghost -----------------------------------------------------------------------------------


def on_kill(body: Body) -> Body:
    """The ghost has been killed, and with it the descriptors."""
    has_ended = body.status is not None or body.phase in {BodyPhase.OVER, BodyPhase.LINK}
    # A migration must still ask the home node: a body without one would resume on the target.
    return replace(body, home=0) if has_ended and not body.leaves else replace(body, doomed=True)


def on_hung_up(body: Body) -> Body:
    """The body has lost its parent and its terminal."""
    return replace(body, hangs_up=False, done=body.done - {Do.HANG_UP})


def on_home(body: Body, home: int) -> Body:
    """The home node reserves the body's PID with a replacement ghost."""
    return replace(body, home=home, boot=(0, ""), held=True)


def on_ghost_kept(body: Body) -> Body:
    """A return migration has failed early enough for the body to keep its ghost."""
    return replace(body, held=False)


def _count(body: Body, fd: int, change: int, request_number: int) -> Body:
    handles = {**body.handles, fd: body.handles.get(fd, 0) + change}
    counted = (*body.counted, request_number) if request_number else body.counted
    return replace(body, handles=handles, counted=counted)


def on_open(body: Body, fd: int, request_number: int) -> Body:
    """One of the ghost's descriptors has been opened here. An open with number 0 always counts."""
    return body if request_number in body.counted else _count(body, fd, 1, request_number)


def on_close(body: Body, fd: int, request_number: int) -> Body:
    """A process here has closed one of the ghost's descriptors."""
    if not body.handles.get(fd) or request_number in body.counted:
        return body
    body = _count(body, fd, -1, request_number)
    if body.handles[fd]:
        return body
    wait = Wait.NONE if body.wait is Wait.OVER and body.status is None else body.wait
    return replace(body, closing=body.closing + _list_closing(body, [fd]), wait=wait)


def on_requests_finished(body: Body, request_numbers: Collection[int]) -> Body:
    """The I/O proxy has read the replies to these requests, so they cannot come again."""
    return replace(body, counted=tuple(one for one in body.counted if one not in request_numbers))


def on_lend(body: Body, group: int) -> Body:
    """A local group has become the foreground group of the body's terminal."""
    return replace(body, foreground=group)

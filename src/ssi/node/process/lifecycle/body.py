# SPDX-License-Identifier: GPL-2.0-or-later
"""A body's life: a process that runs here for a ghost of another node."""

from __future__ import annotations

import enum
from collections.abc import Collection
from dataclasses import dataclass, field, replace
from signal import SIGKILL
from typing import Self

from ssi.node.base.pids import origin_of
from ssi.node.base.usage import Usage
from ssi.node.process import messages
from ssi.node.process.lifecycle.effects import Do, Send
from ssi.node.process.lifecycle.table import Boots, TableEntry
from ssi.node.process.orders import CONTINUED, is_final


class BodyPhase(enum.StrEnum):
    """The stage of a body's life."""

    STARTING = "starting"
    ARRIVING = "arriving"
    """The body is arriving from another node, and does not run yet."""
    HERE = "here"
    """The body runs, or has ended and its ghost does not know yet."""
    LEFT = "left"
    """The body runs on another node. The process here is killed, or stays as a remnant."""
    OVER = "over"
    """No process is left; other processes here may still use the ghost's descriptors."""
    LINK = "link"
    """No body: the record links descriptors here to a remnant on another node."""
    GONE = "gone"


class Leave(enum.StrEnum):
    """How far a body has left. The process here may end at any of these stages."""

    NONE = "none"
    FROZEN = "frozen"
    """A move has frozen the body. A signal would not reach the images, and has to wait."""
    RELEASED = "released"
    """The body continues on another node, and signals still wait for the move's end."""
    DONE = "done"


class Wait(enum.Enum):
    """An exiting process closes all descriptors in a moment, so one request can report both."""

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
        "twins",
        "held",
        "ghost_pid",
    )

    home: int
    """The ghost's node; 0 if no ghost is left."""
    serial: int
    """The body's number on this node. A handle is this number and a descriptor's number."""
    phase: BodyPhase
    before: BodyPhase = BodyPhase.GONE
    """The phase to which a failed arrival returns."""
    pid: int = 0
    """0 until the body is started."""
    start_time: int = 0
    parent: int = 0
    """The stand-in above the body."""
    tty: int = 0
    """The device number of the body's terminal, on the ghost's node."""
    pinned: bool = False
    devices: int = 0
    """The node whose /dev the body has."""
    foreground: int = 0
    """The group here that has the terminal; 0 if the body has not given it away."""
    status: int | None = None
    """The body's final wait status."""
    job: str = ""
    """The body's key in its parent launcher; empty if the body replaced an existing process."""
    kept: bool = False
    """The ghost has left a fork at home for the processes that still use its descriptors."""
    leave: Leave = Leave.NONE
    doomed: bool = False
    """The ghost has been killed."""
    hangs_up: bool = False
    """The home has died, and the body has yet to lose its parent and its terminal."""
    held: bool = False
    """The home has promised a new ghost, and its ssid may die before making that ghost."""
    handles: dict[int, int] = field(default_factory=dict)
    """How often each of the ghost's descriptors is open here."""
    twins: dict[int, list[int]] = field(default_factory=dict)
    """Duplicates of a descriptor: all are closed with it."""
    ghost_pid: int = 0
    """The PID of the ghost that has started the body here. The body may have got another."""

    change: int = CONTINUED
    """The last stop or continuation."""
    changes: tuple[int, ...] = ()
    """The stops and continuations of which the ghost is to hear."""
    closing: tuple[int, ...] = ()
    """The closed descriptors of which the ghost is to hear."""
    reported: Send | None = None
    closed: Send | None = None
    """A stopped ghost may answer a close only after it has heard that the body continues."""
    wait: Wait = Wait.NONE
    done: frozenset[Do] = frozenset()
    """The effects that a stay needs once, and that this ssid has asked for."""
    route: tuple[int, bool] | None = None

    @property
    def is_gone(self) -> bool:
        return self.phase is BodyPhase.GONE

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
        """Whether the body is being killed, or has ended and its ghost does not know yet."""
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
        """Whether a move has frozen the body, and is not over."""
        return self.leave in {Leave.FROZEN, Leave.RELEASED}

    @property
    def has_left(self) -> bool:
        """Whether the body continues on another node, even if the process here had ended before."""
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
            # A ghost that was a body itself has ended for its parent, and its PID is free again.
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
    """Carry out what the end of the ghost or of its node means for the process."""
    if body.doomed and body.pid and body.status is None:
        body = _once(body, Do.KILL)
    return _once(body, Do.HANG_UP) if body.hangs_up and not body.is_new else body


def _report(body: Body) -> Body:
    """Report the body's stops, continuations and end, one after the other."""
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
        return replace(body, closing=())  # the report of the end covers the closes
    if body.phase in {BodyPhase.HERE, BodyPhase.ARRIVING} and body.wait is not Wait.OVER:
        return _wait(body)
    send = Send(body.home, messages.DescriptorClosed(body.id, body.closing[0]))
    return replace(body, closing=body.closing[1:], closed=send).do(send)


def _finish(body: Body) -> Body:
    """Remove the record of an ended body once no process uses the ghost's descriptors."""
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
        # Only an orphan ends without a launcher's knowledge. Its parent may live on another node,
        # to which 0 would claim a success.
        body = body.do(Do.WATCH) if exists else on_status(body, SIGKILL)
    return replace(body, phase=BodyPhase.HERE) if body.phase is BodyPhase.STARTING else body


def on_return(body: Body, new: Body) -> Body:
    """The process arrives again, while other processes here still have handles of `body`."""
    handles = {fd: count for fd, count in body.handles.items() if count}
    return replace(
        new, serial=body.serial, before=BodyPhase.OVER, handles=handles, twins=body.twins
    )


def on_reclaim(body: Body, new: Body) -> Body:
    """The process arrives again, and replaces its remnant."""
    return replace(
        body,
        id=new.id,
        home=new.home,
        boot=new.boot,
        tty=new.tty,
        pinned=new.pinned,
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
    """Return a record for the handles that a process has left here, and that keep their ghost."""
    return Body(
        body.id,
        body.home,
        body.serial,
        BodyPhase.OVER,
        job="",
        handles=body.handles,
        twins=body.twins,
        closing=body.closing,
    )


def on_new_ghost(body: Body, new: Body) -> Body:
    """As `on_reclaim`, for a process that has been at home since, and so has another ghost."""
    return replace(on_reclaim(body, new), serial=new.serial, handles={}, twins={})


def on_place(body: Body, parent: int) -> Body:
    """The body is to be born below the stand-in `parent`."""
    return replace(body, parent=parent)


def on_start(body: Body, pid: int) -> Body:
    """The body's process exists."""
    return replace(body, pid=pid)


def on_forked(body: Body, pid: int, start_time: int) -> Body:
    """CRIU has forked the body below its real parent, so no launcher reports its end."""
    return replace(body, pid=pid, start_time=start_time).do(Do.WATCH)


def on_begin(body: Body, start_time: int) -> Body:
    """The body runs."""
    return replace(body, phase=BodyPhase.HERE, start_time=start_time)


def on_drop(body: Body) -> Body:
    """The body has not begun. A remnant that was to become the body is a remnant again."""
    if body.before is BodyPhase.LEFT:
        return replace(body, phase=BodyPhase.LEFT)
    return replace(body, phase=body.before, kept=False).do(Do.RELEASE)


# -- the process ---------------------------------------------------------------------------------


def on_status(body: Body, status: int) -> Body:
    """The process has stopped, continued or ended."""
    if body.status is not None or body.phase in {BodyPhase.OVER, BodyPhase.LINK}:
        return body
    if is_final(status):
        return replace(body, status=status)
    if body.phase is BodyPhase.LEFT:
        return body
    return replace(body, change=status, changes=(*body.changes, status))


def on_waited(body: Body) -> Body:
    """The moment for an exiting process's closes is over."""
    return replace(body, wait=Wait.OVER)


def on_groups_reported(body: Body, usage: Usage = ()) -> Body:
    """The homes know the groups that the ended body leaves behind, so the parent may hear now."""
    if body.phase is not BodyPhase.HERE or body.status is None:
        return body
    send = Send(body.home, messages.BodyChanged(body.id, body.status, body.is_used, usage))
    return replace(body, reported=send).do(send)


def on_answer(body: Body, send: Send, _: object) -> Body:
    """A request has an answer, or the home is dead."""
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
    """The stand-in above the process ends, or is replaced."""
    return replace(body, parent=0).do(Do.WATCH)


def on_unpin(body: Body) -> Body:
    """The body may move from now on."""
    return replace(body, pinned=False)


def on_freeze(body: Body) -> Body:
    """A move has frozen the body."""
    return replace(body, leave=Leave.FROZEN)


def on_leave(body: Body) -> Body:
    """The body continues on another node: the end of the process here is not the body's end."""
    phase = BodyPhase.LEFT if body.phase is BodyPhase.HERE else body.phase
    return replace(body, phase=phase, leave=Leave.RELEASED if body.leaves else Leave.DONE)


def on_move_end(body: Body) -> Body:
    """No move holds the body any more. A failed move may have woken a stopped ghost."""
    if body.leaves and body.change != CONTINUED:
        body = on_status(body, body.change)
    return replace(body, leave=Leave.DONE if body.has_left else Leave.NONE)


# -- the ghost -----------------------------------------------------------------------------------


def on_kill(body: Body) -> Body:
    """The ghost has been killed, and with it the descriptors."""
    has_ended = body.status is not None or body.phase in {BodyPhase.OVER, BodyPhase.LINK}
    # A move must still ask the home: a body without a home would continue on the target.
    return replace(body, home=0) if has_ended and not body.leaves else replace(body, doomed=True)


def on_hung_up(body: Body) -> Body:
    """The body has lost its parent and its terminal."""
    return replace(body, hangs_up=False, done=body.done - {Do.HANG_UP})


def on_home(body: Body, home: int) -> Body:
    """The home holds the body's PID by a new ghost."""
    return replace(body, home=home, boot=(0, ""), held=True)


def on_ghost_kept(body: Body) -> Body:
    """A move home has failed before it has cost the body its ghost."""
    return replace(body, held=False)


def on_open(body: Body, fd: int) -> Body:
    """A process here has opened one of the ghost's descriptors."""
    return replace(body, handles={**body.handles, fd: body.handles.get(fd, 0) + 1})


def on_close(body: Body, fd: int) -> Body:
    """A process here has closed one of the ghost's descriptors, which the kernel reports once."""
    if not body.handles.get(fd):
        return body
    body = replace(body, handles={**body.handles, fd: body.handles[fd] - 1})
    if body.handles[fd]:
        return body
    wait = Wait.NONE if body.wait is Wait.OVER and body.status is None else body.wait
    return replace(body, closing=body.closing + _list_closing(body, [fd]), wait=wait)


def on_lend(body: Body, group: int) -> Body:
    """A group of this node has the body's terminal."""
    return replace(body, foreground=group)

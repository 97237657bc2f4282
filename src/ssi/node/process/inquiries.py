# SPDX-License-Identifier: GPL-2.0-or-later
"""Requests that name a process, which any node that has its ghost passes on (foreign.py)."""

from __future__ import annotations

import errno
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import ClassVar, Self

from ssi.common.errors import SsiError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Errno, Natural, Record
from ssi.node.base.caller import Pid, PidOrZero
from ssi.node.cluster.ics.ics import Request
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.signals import Sending

MAX_NAMED = 5000
"""Two lists of so many PIDs fit one message."""


class Reply(Record):
    """An errno, or the results that the request names."""

    error: Errno = 0
    result: int = 0
    text: str = ""
    """With an error, the reason for the user."""
    data: bytes = b""
    obstacles: Sequence[str] = ()
    node: Natural = 0
    """The node that has answered."""
    reached: Sequence[Pid] = ()
    """The members of a group that have got its signal."""
    skipped: Sequence[Pid] = ()
    """The members of a group that some node has seen as a ghost, or during a move."""

    def merge(self, other: Reply) -> Reply:
        """Return the reply for two parts of a group: as in the kernel, one success is enough."""
        errors = self.error, other.error
        return Reply(
            min(errors, key=lambda error: (bool(error), error == errno.ESRCH)),
            reached=sorted({*self.reached, *other.reached})[:MAX_NAMED],
            skipped=sorted({*self.skipped, *other.skipped})[:MAX_NAMED],
        )


NOBODY = Reply(errno.ESRCH)


class Refusal(SsiError):
    """The node of a process does not do what is asked; the reply has the errno and the reason."""

    def __init__(self, message: str, *, hint: str | None = None, number: int = errno.EIO) -> None:
        """`number` is the errno that a writer of /proc/PID/goto receives."""
        super().__init__(message, hint=hint)
        self.number = number


def reply_to(action: Callable[[], Reply | None]) -> Reply:
    """Return the reply or the error of `action`."""
    try:
        return action() or Reply()
    except ProcessLookupError:
        return NOBODY
    except OSError as error:
        return Reply(error.errno or errno.EIO)


class Inquiry(Request[Reply]):
    WAITS_OUT: ClassVar[Transit] = Transit.NONE
    """The phases of the PID in which no node answers."""

    pid: Pid

    def readdress(self, pid: int) -> Self:
        """Return the request for a body that has got `pid` instead of its ghost's PID."""
        return replace(self, pid=pid)


class Signal(Inquiry, kind="signal"):
    sending: Sending
    session: PidOrZero
    """The sender's session."""
    once: str
    """Names the signal, which a repeated request does not send again."""
    start_time: Natural = 0
    """If set, only a process that began then by its home's clock is meant."""
    group: PidOrZero = 0
    """If set, only a member of this group is meant."""
    reached: Sequence[Pid] = ()
    """The group's members that have got the signal, and may have moved since."""

    def readdress(self, pid: int) -> Self:
        # The first thread, and a group that the process leads, have the new number too.
        thread = pid if self.sending.thread == self.pid else self.sending.thread
        group = pid if self.group == self.pid else self.group
        sending = replace(self.sending, pid=pid, thread=thread)
        return replace(self, pid=pid, sending=sending, start_time=0, group=group)


class SignalThread(Signal, kind="signal-thread"):
    """`pid` is a thread, whose process only the thread's node knows."""


class SignalGroup(Signal, kind="signal-group"):
    """`pid` is a group. The receiver asks the other nodes with members, unless `visited`."""

    visited: Sequence[NodeNumber] = ()


class SignalAll(Request[Reply], kind="signal-all"):
    sending: Sending


class WasSent(Request[bool], kind="signal-sent"):
    once: str


class Locate(Inquiry, kind="locate"):
    """Succeed if the process exists; the reply names its node, and `result` its PID there."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""`migrate --pin` and `--unpin`: a running process of any node stays there, or may move again."""

from __future__ import annotations

import errno

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node import marks
from ssi.node.ics.ics import Call, Ics
from ssi.node.migration.criu import CannotMove
from ssi.node.migration.departures import Departures
from ssi.node.migration.obstacles import check_right, raise_refusal
from ssi.node.process import pins
from ssi.node.process.bodies import Bodies
from ssi.node.process.caller import MAX_PID, Caller
from ssi.node.process.foreign import Foreign


class Pinning:
    """The request, and the answer of the node that runs the process."""

    def __init__(self, foreign: Foreign, bodies: Bodies, departures: Departures, ics: Ics) -> None:
        self._foreign = foreign
        self._bodies = bodies
        self._departures = departures
        ics.serve("pin", foreign.pass_on(self._answer))

    def list_pinned(self) -> set[int]:
        """Return the pinned processes of this node."""
        return pins.list_pinned() | {body.pid for body in self._bodies.all if body.pinned}

    async def change(self, pid: int, caller: Caller, *, pinned: bool) -> None:
        """Pin or unpin a process of any node; raises CannotMove."""
        words = {"pid": pid, "caller": caller, "pinned": pinned}
        raise_refusal(pid, await self._foreign.ask_where(pid, "pin", words))

    async def _answer(self, call: Call) -> Message:
        pid = wire.get_int(call.body, "pid", 1, MAX_PID)
        try:
            check_right(pid, wire.get(call.body, "caller", Caller))
            (self._pin if wire.get_flag(call.body, "pinned") else self._unpin)(pid)
        except (ProcessLookupError, FileNotFoundError):
            return {"error": errno.ESRCH}
        except CannotMove as error:
            return {"error": error.number, "reason": str(error)}
        return {"error": 0}

    def _pin(self, pid: int) -> None:
        if self._departures.is_leaving(pid):
            raise CannotMove("the process is moving", number=errno.EALREADY)
        pins.pin_process(pid, "migrate --pin")

    def _unpin(self, pid: int) -> None:
        if obstacle := marks.find_obstacle(pid):
            raise CannotMove(obstacle, number=errno.EBUSY)
        pins.unpin_process(pid)
        if body := self._bodies.find(pid):
            body.pinned = False
            self._bodies.save(body)

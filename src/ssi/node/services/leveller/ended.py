# SPDX-License-Identifier: GPL-2.0-or-later
"""The users' processes that end with a leaving node. The node that has ordered it names them."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from ssi.common.textfile import make_printable
from ssi.common.tools import BIN
from ssi.common.wire import Record
from ssi.node.base.processes import has_flag, state_of
from ssi.node.base.waiting import wait_at_most
from ssi.node.cluster.ics.ics import Ics, Request
from ssi.node.cluster.ics.server import Call
from ssi.node.cluster.rpc import Rpc

logger = logging.getLogger(__name__)

TELL_S = 5.0
AT_ONCE, MAX_REASON = 40, 200
"""So many processes fit in a request."""

PF_KTHREAD = 0x200000
_HELPERS = {"/usr/lib/ssi/launcher", "/usr/lib/ssi/porter", f"{BIN}/logger"}


def _is_helper(pid: int) -> bool:
    """Return whether a process is the node's own."""
    with contextlib.suppress(FileNotFoundError):
        program = str(Path(f"/proc/{pid}/exe").readlink()).removeprefix("/sysroot")
        return program in _HELPERS
    return has_flag(pid, PF_KTHREAD)


class Stranded(Record):
    """A process that could not move."""

    node: int
    pid: int
    command: str
    reason: str

    def __str__(self) -> str:
        return f"process {self.pid} ({self.command}) ends with node{self.node}: {self.reason}"


class Ending(Request[None], kind="level-ending"):
    """A leaving node names some of its processes."""

    processes: Sequence[Stranded]


class Endings:
    """Sends this node's list, and keeps the last list of each other node."""

    def __init__(self, ics: Ics, rpc: Rpc) -> None:
        self._rpc = rpc
        self._known: dict[int, dict[int, Stranded]] = {}
        ics.serve(Ending.answered_by(self._answer_ending))

    async def announce(self, pids: Iterable[int], reasons: Mapping[int, str]) -> None:
        """Log the processes that are still here, and name them to the other nodes."""
        ended = []
        for pid in pids:
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                name = Path(f"/proc/{pid}/comm").read_text(errors="replace").strip()
                reason = make_printable(reasons.get(pid, "it began too late")[:MAX_REASON])
                if state_of(pid) != "Z" and not _is_helper(pid):
                    ended.append(Stranded(self._rpc.node, pid, make_printable(name), reason))
                    logger.warning("%s", ended[-1])
        parts = (Ending(ended[at : at + AT_ONCE]) for at in range(0, len(ended), AT_ONCE))
        sent = asyncio.gather(*(self._rpc.ask_all(self._rpc.others, part) for part in parts))
        await wait_at_most(TELL_S, sent)

    async def _answer_ending(self, request: Ending, call: Call) -> None:
        self._known.setdefault(call.node, {}).update((one.pid, one) for one in request.processes)

    def take(self, node: int) -> list[Stranded]:
        """Return and forget the processes that `node` has named."""
        return list(self._known.pop(node, {}).values())

# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's side of a console session (`ssi console`)."""

from __future__ import annotations

from ssi.common.hostmessages import ConsoleSize
from ssi.common.line import Line
from ssi.host.cluster.answers import ConsoleDetached
from ssi.host.cluster.requests import Attach, ConsoleInput, ConsoleOutput, ConsoleSeen
from ssi.host.cluster.supervisor.decisions.member import Dead
from ssi.host.cluster.supervisor.supervisor import Supervisor
from ssi.host.nodes.console import BEHIND
from ssi.host.racing import race


async def run_console(supervisor: Supervisor, request: Attach, client: Line) -> ConsoleDetached:
    """Connect `client` with a node's console until the client leaves or the node dies."""
    node = supervisor.find(request.node)
    console = node.virtual.console
    behind = 0

    def show(data: bytes) -> None:
        nonlocal behind
        if behind + len(data) <= BEHIND:
            behind += len(data)
            client.post(ConsoleOutput(data))

    async def listen() -> None:
        nonlocal behind
        async for message in client.messages():
            if typed := ConsoleInput.match(message):
                console.type(typed.data)
            elif size := ConsoleSize.match(message):
                node.virtual.line.post(size)
            elif seen := ConsoleSeen.match(message):
                behind = max(0, behind - seen.bytes)

    if request.past and console.past:
        show(console.past)
    console.watchers.add(show)
    try:
        await race(listen(), supervisor.changes.wait_for(lambda: node.member.is_gone))
    finally:
        console.watchers.discard(show)
    phase = node.member.phase
    return ConsoleDetached(
        lost=node.member.is_gone, reboots=isinstance(phase, Dead) and phase.reboots
    )

# SPDX-License-Identifier: GPL-2.0-or-later
"""A client that is attached to a node's console."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from unittest.mock import Mock

import pytest

from ssi.common.changes import Changes
from ssi.common.wire import Message
from ssi.host.cluster.answers import ConsoleDetached
from ssi.host.cluster.requests import Attach, ConsoleOutput, ConsoleSeen
from ssi.host.cluster.supervisor.decisions.member import Dead, Member, Running
from ssi.host.cluster.supervisor.sessions import run_console
from ssi.host.nodes.console import BEHIND


def test_output_resumes_when_a_slow_client_has_caught_up() -> None:
    node = Mock(member=Mock(is_gone=False))
    node.virtual.console.watchers = set()
    shown: list[ConsoleOutput] = []

    async def read_late() -> AsyncIterator[Message]:
        (show,) = node.virtual.console.watchers
        for _ in range(3 * BEHIND // 4096):
            show(bytes(4096))
        assert sum(len(output.data) for output in shown) == BEHIND
        yield ConsoleSeen(BEHIND).dump()
        show(b"later")

    supervisor = Mock(find=lambda _: node, changes=Changes())
    client = Mock(post=shown.append, messages=read_late)
    asyncio.run(run_console(supervisor, Attach(1, past=False), client))
    assert shown[-1].data == b"later"


@pytest.mark.parametrize("reboots", [False, True])
def test_the_session_ends_with_its_node(*, reboots: bool) -> None:
    node = Mock(member=Member(1, Running(0)))
    node.virtual.console.watchers = set()
    supervisor = Mock(find=lambda _: node, changes=Changes())

    async def stay() -> AsyncIterator[Message]:
        yield ConsoleSeen(1).dump()
        node.member.phase = Dead("", reboots)
        supervisor.changes.notify()
        await asyncio.Event().wait()

    answer = asyncio.run(run_console(supervisor, Attach(1, past=False), Mock(messages=stay)))
    assert answer == ConsoleDetached(lost=True, reboots=reboots)
    assert not node.virtual.console.watchers

# SPDX-License-Identifier: GPL-2.0-or-later
"""An order of two nodes' messages about a group that no cluster test can choose."""

from __future__ import annotations

import asyncio
from unittest import mock

from ssi.node.pids import first_pid
from ssi.node.process import groups

HOME = 1
GROUP = first_pid(HOME) + 7


def test_a_group_that_its_home_has_forgotten_is_reported_again(tmp_path, monkeypatch):
    """The home's question overtakes its answer, while the group has no member to report."""
    monkeypatch.setattr(groups, "FILE", tmp_path / "groups")
    found = iter([{GROUP}, set(), {GROUP}])
    monkeypatch.setattr(groups.Groups, "_list_foreign", lambda _: next(found))
    asking, ics, reports = mock.Mock(), mock.Mock(), []
    away = groups.Groups(asking, ics, mock.AsyncMock(), mock.Mock())
    answer_list = dict(call.args for call in ics.serve.call_args_list)["groups-list"]

    async def ask(_node, _name, body):
        reports.append(body["numbers"])
        if len(reports) == 1:
            assert await answer_list(mock.Mock(node=HOME)) == {"numbers": []}

    asking.ask = ask
    asyncio.run(away.report())
    asyncio.run(away.report())
    assert reports == [[GROUP], [GROUP]]

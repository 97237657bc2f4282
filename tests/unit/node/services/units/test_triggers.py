# SPDX-License-Identifier: GPL-2.0-or-later
"""The start that a timer or a failure orders."""

import asyncio
import errno
from types import SimpleNamespace

import pytest

from ssi.common.errors import SsiError
from ssi.node.services.units import triggers


@pytest.mark.parametrize(
    ("error", "started"), [(OSError(errno.EMFILE, "busy"), ["a.service"]), (SsiError("masked"), [])]
)
def test_only_a_refusal_drops_the_start(monkeypatch, error, started):
    errors, given, said = [error], [], []

    async def give(_cluster, _verb, names, **_):
        if errors:
            raise errors.pop()
        given.extend(names)

    monkeypatch.setattr(triggers, "give", give)
    monkeypatch.setattr(triggers, "AGAIN_S", 0)
    asyncio.run(triggers._start(SimpleNamespace(log=said.append), None, "a.service"))
    assert (given, str(error) in said[0]) == (started, True)

# SPDX-License-Identifier: GPL-2.0-or-later
"""A failed arrival leaves a process alone that has got the PID of an unborn placeholder."""

import subprocess
from types import SimpleNamespace

import pytest

from ssi.node.process.lifecycle.ghost import Ghost, GhostKind, GhostPhase
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.lifecycle.users import Users
from ssi.node.process.relatives.children import Relatives
from ssi.node.process.table.kernel import LocalKernel


@pytest.mark.parametrize(
    ("name", "body"), [("cat", None), ("onnode", Cell(SimpleNamespace(runs=True)))]
)
def test_the_record_goes_and_the_process_stays(tmp_path, name, body):
    (tmp_path / name).symlink_to("/bin/cat")
    locator = SimpleNamespace(bodies=SimpleNamespace(find=lambda _: body))
    phases = []
    ghosts = SimpleNamespace(
        apply=lambda one, event, **how: phases.append(event(one.now, **how).phase)
    )
    with subprocess.Popen([tmp_path / name], stdin=subprocess.PIPE) as process:
        unborn = Ghost("a", process.pid, 2, 0, kind=GhostKind.CHILD_PROXY, users=Users(ended=True))
        Relatives._retire(
            SimpleNamespace(_ghosts=ghosts, locator=locator, _kernel=LocalKernel()), Cell(unborn)
        )
    assert phases == [GhostPhase.GONE]

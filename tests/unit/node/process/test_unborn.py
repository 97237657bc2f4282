# SPDX-License-Identifier: GPL-2.0-or-later
"""A failed arrival leaves a process alone that has got the PID of an unborn placeholder."""

import os
from types import SimpleNamespace

from ssi.node.process.family import Family
from ssi.node.process.lifecycle.ghost import Ghost, Kind, Phase
from ssi.node.process.lifecycle.users import Users


def test_the_record_goes_and_the_process_stays():
    phases = []
    ghosts = SimpleNamespace(apply=lambda one, event, **how: phases.append(event(one, **how).phase))
    unborn = Ghost("a", os.getpid(), 2, 0, kind=Kind.PLACEHOLDER, users=Users(ended=True))
    Family._retire(SimpleNamespace(_ghosts=ghosts), unborn)
    assert phases == [Phase.GONE]

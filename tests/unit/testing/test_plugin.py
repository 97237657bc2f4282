# SPDX-License-Identifier: GPL-2.0-or-later
"""The marks of a module and of its test both describe `ssi_cluster`."""

import pytest

from ssi.testing.cluster import Cluster

pytestmark = pytest.mark.ssi(3, memory="500M", data="2G")


@pytest.fixture(autouse=True)
def commands(monkeypatch, tmp_path):
    """The commands of the test's cluster, of which none is run."""
    given = []

    def command(_, *words):
        given.append(words)
        return '{"id": 1, "nodes": []}'

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(Cluster, "command", command)
    return given


@pytest.mark.usefixtures("ssi_cluster")
@pytest.mark.ssi(nodes=1, data="3G")
def test_marks_are_merged_and_the_nearest_wins(commands):
    (start,) = commands
    assert start[-3:] == ("1", "--memory=500M", "--data=3G")

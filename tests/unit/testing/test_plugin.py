# SPDX-License-Identifier: GPL-2.0-or-later
"""The marks of a module and of its test both describe `ssi_cluster`."""

import pytest

from ssi.testing.cluster import Cluster

pytestmark = pytest.mark.ssi(3, memory="500M", data="2G")


@pytest.fixture(autouse=True)
def starts(monkeypatch, tmp_path):
    """The options of the test's cluster, which is not started."""
    given = []

    def start(cluster):
        given.append(cluster._options)
        return 1, []

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    monkeypatch.setattr(Cluster, "_start", start)
    return given


@pytest.mark.usefixtures("ssi_cluster")
@pytest.mark.ssi(nodes=1, data="3G")
def test_marks_are_merged_and_the_nearest_wins(starts):
    (options,) = starts
    assert (options.nodes, options.memory, options.data) == ("1", "500M", "3G")

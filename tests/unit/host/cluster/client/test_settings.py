# SPDX-License-Identifier: GPL-2.0-or-later
"""Which cluster and which options a start takes."""

import dataclasses
from pathlib import Path

import pytest

from ssi.common.errors import SsiError
from ssi.host.cluster.client.options import StartOptions
from ssi.host.cluster.client.settings import complete
from ssi.host.cluster.spec import NEW, ClusterPlace, ClusterSpec


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    for name in "XDG_STATE_HOME", "XDG_RUNTIME_DIR":
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.chdir(tmp_path)


def keep(number, **fields):
    spec = ClusterSpec(number, Path("/k"), Path("/i"), "", 400, 64, 1000)
    ClusterPlace(number).state.mkdir(parents=True)
    ClusterPlace(number).spec.write_text(dataclasses.replace(spec, **fields).to_json())


def parse(words=""):
    return complete(StartOptions().with_words(words.split()))


def test_again_repeats_all_that_the_command_does_not_say():
    with pytest.raises(SsiError, match="no earlier start"):
        parse("--again")
    keep(10002, nodes=5, guarded=True, publish=("80",))
    settings = parse("--again -m 1G")
    options = settings.options
    assert (settings.cluster, options.nodes, options.memory) == (10002, "5", "1G")
    assert (options.guarded, options.publish) == (True, ["80"])
    assert parse().cluster == 10001


def test_a_project_has_its_own_cluster(tmp_path):
    Path("ssi.toml").write_text("nodes = 2")
    keep(10001)
    keep(10002, project=str(tmp_path / "ssi.toml"), owner=1)
    assert (parse().cluster, parse().options.nodes, parse("4").options.nodes) == (NEW, "2", "4")
    keep(10003, project=str(tmp_path / "ssi.toml"))
    assert (parse().cluster, parse("--no-file").cluster) == (10003, 10001)


@pytest.mark.parametrize("fields", [{"project": "/other/ssi.toml"}, {"owner": 1}])
def test_fresh_discards_no_root_that_the_user_has_not_meant(fields):
    keep(10001, **fields)
    keep(10002)
    with pytest.raises(SsiError, match="10001 belongs to"):
        parse("--fresh")


def test_further_words_win_and_add_to_lists():
    before = StartOptions(nodes="2", memory="1G", volume=["a:/a"], new=True)
    after = before.with_words(["-m2G", "-v", "b:/b", "--json"])
    assert after == StartOptions(nodes="2", memory="2G", volume=["a:/a", "b:/b"], new=True)
    assert before.volume == ["a:/a"]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Which cluster and which options a start takes."""

import dataclasses
from pathlib import Path

import pytest

from ssi.cli.main import make_parser
from ssi.cli.settings import complete
from ssi.common.errors import SsiError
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
    complete(args := make_parser("start").parse_args(["start", *words.split()]))
    return args


def test_again_repeats_all_that_the_command_does_not_say():
    with pytest.raises(SsiError, match="no earlier start"):
        parse("--again")
    keep(10002, nodes=5, guarded=True, publish=("80",))
    args = parse("--again -m 1G")
    assert (args.cluster, args.nodes, args.memory) == (10002, "5", "1G")
    assert (args.guarded, args.publish) == (True, ["80"])
    assert parse().cluster == 10001


def test_a_project_has_its_own_cluster(tmp_path):
    Path("ssi.toml").write_text("nodes = 2")
    keep(10001)
    keep(10002, project=str(tmp_path / "ssi.toml"), owner=1)
    assert (parse().cluster, parse().nodes, parse("4").nodes) == (NEW, "2", "4")
    keep(10003, project=str(tmp_path / "ssi.toml"))
    assert (parse().cluster, parse("--no-file").cluster) == (10003, 10001)


@pytest.mark.parametrize("fields", [{"project": "/other/ssi.toml"}, {"owner": 1}])
def test_fresh_discards_no_root_that_the_user_has_not_meant(fields):
    keep(10001, **fields)
    keep(10002)
    with pytest.raises(SsiError, match="10001 belongs to"):
        parse("--fresh")

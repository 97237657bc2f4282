# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters' numbers, directories and kept wishes."""

from __future__ import annotations

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common.errors import SsiError, UsageError
from ssi.host.cluster.spec import (
    FIRST_ID,
    LAST_ID,
    ClusterPlace,
    ClusterSpec,
    choose_running,
    list_kept,
    list_running,
    make_runtime,
    parse_cluster,
    remove_runtime,
)


@pytest.fixture(autouse=True)
def _directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ssi.host.cluster.spec.runtime_dir", lambda: tmp_path / "run")
    monkeypatch.setattr("ssi.host.cluster.spec.state_dir", lambda: tmp_path / "state")


def run(*numbers: int) -> None:
    for number in numbers:
        ClusterPlace(number).runtime.mkdir(parents=True)


specs = st.builds(
    ClusterSpec,
    id=st.integers(FIRST_ID, LAST_ID),
    kernel=st.just(Path("/a b/linux")),
    ramdisk=st.just(Path("/ramdisk")),
    root_source=st.text(),
    memory_mib=st.integers(1),
    swap_mib=st.integers(1),
    token_ms=st.integers(1),
    publish=st.lists(st.text()).map(tuple),
    addresses=st.lists(st.text(), min_size=1).map(tuple),
)


@given(specs)
def test_spec_survives_its_file(spec: ClusterSpec) -> None:
    assert ClusterSpec.from_json(spec.to_json()) == spec


@pytest.mark.parametrize(
    ("more", "address"),
    [("", "192.168.50.200"), (', "address": "192.168.50.222"', "192.168.50.222")],
)
def test_spec_of_an_older_version_has_one_address(more: str, address: str) -> None:
    older = (
        '{"id": 10001, "kernel": "/linux", "ramdisk": "/ramdisk", "root_source": "/root.img 1 1",'
        f' "memory_mib": 160, "swap_mib": 64, "token_ms": 1000, "publish": ["8080:80"]{more}}}'
    )
    assert ClusterSpec.from_json(older).addresses == (address,)


@pytest.mark.parametrize("text", ["", "x", "10000", "20000", "1", "-10001", "10001 ", "1000\u0661"])
def test_refuses_what_is_no_cluster(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_cluster(text)
    assert caught.value.hint


def test_lists_clusters_and_nothing_else(tmp_path: Path) -> None:
    assert list_running() == []
    run(10003, 10001)
    (tmp_path / "run" / "x").mkdir()
    (tmp_path / "run" / "10002").write_text("a file")
    assert [place.id for place in list_running()] == [10001, 10003]
    assert list_kept() == []


def test_clusters_of_two_state_directories_are_apart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(10001)
    ours = ClusterPlace(10001).runtime
    monkeypatch.setattr("ssi.host.cluster.spec.state_dir", lambda: tmp_path / "another")
    assert list_running() == []
    assert ClusterPlace(10001).runtime != ours
    run(10001, 10002)
    monkeypatch.setattr("ssi.host.cluster.spec.state_dir", lambda: tmp_path / "state")
    assert [place.runtime for place in list_running()] == [ours]


def test_a_running_cluster_is_found_whatever_the_run_time_directory_is_by_now(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    place = ClusterPlace(10001)
    place.state.mkdir(parents=True)
    make_runtime(place)
    before = place.runtime
    monkeypatch.setattr("ssi.host.cluster.spec.runtime_dir", lambda: tmp_path / "later")
    assert place.runtime == before
    assert list_running() == [place]
    remove_runtime(place)
    assert place.runtime.parent == tmp_path / "later"
    assert list_running() == []


def test_a_cluster_that_an_older_version_has_started_is_found(tmp_path: Path) -> None:
    place = ClusterPlace(10001)
    (tmp_path / "run" / "10001").mkdir(parents=True)
    assert list_running() == []  # the cluster may be of another state directory
    place.state.mkdir(parents=True)
    place.lock.touch()
    assert list_running() == [place]
    make_runtime(place)
    assert [entry.name for entry in (tmp_path / "run").iterdir()] == [place.runtime.name]


def test_the_only_running_cluster_is_meant() -> None:
    run(10007)
    assert choose_running(None) == ClusterPlace(10007)


def test_no_cluster_is_meant_when_none_runs() -> None:
    with pytest.raises(SsiError, match="no cluster is running"):
        choose_running(None)


def test_one_of_several_must_be_named() -> None:
    run(10001, 10002)
    with pytest.raises(UsageError, match="10001, 10002"):
        choose_running(None)
    assert choose_running(10002) == ClusterPlace(10002)


def test_a_cluster_that_does_not_run_is_refused() -> None:
    run(10001)
    with pytest.raises(SsiError, match="10002 is not running"):
        choose_running(10002)

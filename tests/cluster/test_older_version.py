# SPDX-License-Identifier: GPL-2.0-or-later
"""This version opens the root, files and checkpoints of older versions, and boots their kernels."""

from __future__ import annotations

import contextlib
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.host.build.base import RAMDISK
from ssi.testing import wait_until
from support.clocks import predict_readings
from support.clusters import Cluster, Images, Ssi, make_home, started
from support.history import build_commit, unpack_commit
from support.jobs import AWAIT, Desk
from support.longjobs import COUNT, CountingJob
from support.person import Person
from support.programs import check_renumbered, install, list_missing_features

COMMITS = ("91dd7fe5", "75db9b1")
"""The last commit on Linux 7.2, and the first whose clusters every later version opens."""

BUILD_S = 1800

SINCE_0F81BEBA = "origins trusted securebits changes"
SINCE_91DD7FE5 = "gfs2 dentries device run pipes substitutes rebind room gates names transfers"

WRITE = """
set -e
useradd -m anna
echo hers >/home/anna/file
chown anna: /home/anna/file
echo '# mine' >>/etc/inittab.ssi
cat >/root/counter.py <<'END'
import time
file = open("/root/counted", "a")
for number in range(1000000):
    print(number, file=file, flush=True)
    time.sleep(0.1)
END
setsid python3 /root/counter.py </dev/null >/dev/null 2>&1 &
until [ -s /root/counted ]; do sleep 0.1; done
checkpoint $! /root/saved
kill $!
wait $! || true
sync
tail -n 1 /root/counted
"""

READ = """
set -e
su anna -c 'cat ~/file'
tail -n 1 /etc/inittab.ssi
restart /root/saved &
until [ "$(tail -n 1 /root/counted)" -gt "$0" ]; do sleep 0.1; done
migrate 2 $!
where_pid $!
onnode 2 clusternode_num
kill $!
"""

# This program's threads are nearly always within the older kernel's vDSO.
SAVE_READER = """
set -e
setsid "$0" threads </dev/null >>/root/read 2>&1 &
until [ -s /root/read ]; do sleep 0.1; done
checkpoint $! /root/reader
kill -9 $!
echo $!
"""

RESTART_READER = """
set -e
go_on() {
    lines=$(wc -l </root/read)
    until [ "$(wc -l </root/read)" -gt $((lines + 1)) ]; do kill -0 $!; sleep 0.1; done
}
restart /root/reader &
go_on
migrate 2 "$0"
go_on
migrate 1 "$0"
checkpoint "$0" /root/again
kill "$0"
wait $!
tail -n 1 /root/read
restart /root/again &
go_on
kill "$0"
wait $!
tail -n 1 /root/read
"""

MIGRATE = """
set -e
sleep 600 </dev/null >/dev/null 2>&1 &
migrate 2 $!
where_pid $!
kill $!
"""


@pytest.fixture
def older(person: Person, images: Images, request) -> Iterator[Ssi]:
    """`ssi` of a person who uses the older version, and has built its images."""
    commit = request.param
    top = person.home / commit / "top"
    if not unpack_commit(commit, top, person.top / ".venv"):
        pytest.skip(f"the history of this checkout does not reach back to {commit}")
    ssi = Ssi(Person(top.with_name("before"), top, person.uid), images)
    make_home(ssi.person, build_commit(commit, top))
    yield ssi
    for cluster in ssi.json("ls"):
        ssi("stop", str(cluster["id"]))
    shutil.rmtree(top.parent)


@contextlib.contextmanager
def upgraded(older: Ssi, person: Person, images: Images, *options: str) -> Iterator[Cluster]:
    """Stop the older version's cluster, and start it with this version."""
    older("stop")
    ssi = Ssi(Person(older.person.home.with_name("after"), person.top, person.uid), images)
    make_home(ssi.person)
    shutil.move(older.person.state, ssi.person.state)
    ssi("start", "2", *options)
    try:
        yield Cluster(ssi, 10001, 2)
    finally:
        ssi("stop")
        ssi("clean", "--kept")


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize("older", COMMITS, indirect=True)
def test_what_it_has_kept_opens(older: Ssi, person: Person, images: Images, tmp_path: Path) -> None:
    older("start", "2")
    before = Cluster(older, 10001, 2)
    reader = before.run(1, "bash", "-c", SAVE_READER, install(before, "clocks", tmp_path)).strip()
    counted = before.run(1, "bash", "-c", WRITE).split()[-1]
    with upgraded(older, person, images) as after:
        said = after.run(1, "bash", "-c", READ, counted)
        assert said.split("\n") == ["hers", "# mine", "2", "2", ""]
        said = after.run(1, "bash", "-c", RESTART_READER, reader)
        assert said.splitlines() == [predict_readings()] * 2


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
def test_its_long_jobs_and_saved_trees_continue(older: Ssi, person: Person, images: Images) -> None:
    older("start", "2")
    before = Cluster(older, 10001, 2)
    before.run(1, "useradd", "-u", "4242", "worker")
    desk = Desk(before, 1)
    pid = desk.detach(1, f"exec </dev/null; {{ echo first; {AWAIT}; echo last; }} | tac")
    wait_until(lambda: "ready" in desk.run(1, "ls"), "the tree runs")
    desk.run(1, f"checkpoint --tree --kill {pid} saved")
    running, stopped = jobs = [CountingJob(before, COUNT, "--own own") for _ in range(2)]
    for job in jobs:
        job.wait_saved()
    stopped.run(1, "longjob --stop job")

    with upgraded(older, person, images) as after:
        desk.cluster = running.cluster = stopped.cluster = after
        assert desk.run(1, "touch go; restart saved; cat out") == "last\nfirst\n"
        stopped.run(1, "longjob --resume job")
        for job in jobs:
            job.wait_saved()
            job.finish_counting()
            assert job.run(1, "grep -c beginning job/log") == "1\n"


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
def test_its_root_is_updated_for_a_given_ramdisk(
    older: Ssi, person: Person, images: Images
) -> None:
    older("start", "1")
    with upgraded(older, person, images, "-i", str(images.ramdisk)) as after:
        assert after.run(1, "bash", "-c", MIGRATE) == "2\n"


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize("older", ["75db9b1", "0f81beba"], indirect=True)
def test_its_ramdisk_is_refused(older: Ssi, ssi: Ssi) -> None:
    ramdisk = older.person.home / "cache/ssi/images" / RAMDISK
    refused = ssi.try_("start", "1", "--new", *ssi.images.options, "-i", str(ramdisk))
    assert refused.status == os.EX_UNAVAILABLE, refused
    assert "the ramdisk is from another version" in refused.err


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
@pytest.mark.parametrize("kind", [(), ("--separate",)], ids=["single", "standalone"])
def test_its_root_is_refused_without_images_to_update_it(
    older: Ssi, ssi: Ssi, kind: tuple[str, ...]
) -> None:
    root = older.person.home / "cache/ssi/images/root/trixie/root.img"
    refused = ssi.try_("start", "1", "--new", *kind, *ssi.images.options, "-r", str(root))
    assert refused.status == 1, refused
    assert "has the programs of another version" in refused.err


@pytest.mark.slow
@pytest.mark.timeout(2 * BUILD_S)
@pytest.mark.parametrize(
    ("older", "lacks"),
    [("0f81beba", SINCE_0F81BEBA), ("91dd7fe5", f"{SINCE_91DD7FE5} {SINCE_0F81BEBA}")],
    indirect=["older"],
    ids=["0f81beba", "91dd7fe5"],
)
def test_its_kernel_works(older: Ssi, lacks: str, ssi: Ssi) -> None:
    kernel = older.person.home / "cache/ssi/images/kernel/linux"
    with started(ssi, 2, "--kernel", str(kernel)) as cluster:
        assert list_missing_features(cluster) == set(lacks.split())
        check_renumbered(cluster, has_trees="rebind" not in lacks)

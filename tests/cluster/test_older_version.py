# SPDX-License-Identifier: GPL-2.0-or-later
"""This version opens the root, files and checkpoints of older versions, and boots their kernels."""

from __future__ import annotations

import contextlib
import json
import os
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.host.build.base import RAMDISK
from ssi.testing import wait_until
from support.clocks import predict_readings
from support.clusters import Cluster, Images, Ssi, make_home, started
from support.history import build_commit, unpack_commit, unpack_their_linux
from support.jobs import AWAIT, Desk
from support.longjobs import COUNT, CountingJob
from support.person import Person
from support.programs import check_renumbered, install, list_missing_features
from support.roots import make_sample

COMMITS = ("91dd7fe5", "75db9b1")
"""The last commit on Linux 7.2, and the first whose clusters every later version opens."""

BUILD_S = 1800

pytestmark = [pytest.mark.slow, pytest.mark.timeout(2 * BUILD_S)]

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


WRITE_UNITS = """
set -e
cd /etc/systemd/system
for name in on off hidden missed; do
    printf '%s\\n' [Service] Type=oneshot "ExecStart=/bin/sh -c 'echo $name >>/root/ran'" \\
        [Install] WantedBy=multi-user.target >$name.service
done
mv hidden.service /usr/lib/systemd/system
timer() {
    printf '%s\\n' [Timer] "OnCalendar=$1" Persistent=true [Install] WantedBy=timers.target \\
        >missed.timer
    systemctl daemon-reload
}
timer '*:*:0/2'
systemctl enable on off hidden missed.timer
systemctl disable off
systemctl mask hidden
systemctl start missed.timer
until grep -qs missed /root/ran; do sleep 0.1; done
systemctl stop missed.timer
sleep 2
# Only the stamp shows that the timer has missed this one time.
timer "$(date '+%F %T')"
rm /root/ran
"""

WRITE_SCRIPTS = """
set -e
mkdir -p /etc/systemd/system/multi-user.target.wants
for name in made edited; do
    printf '%s\\n' [Service] Type=oneshot "ExecStart=/bin/sh -c 'echo $name >>/root/ran'" \\
        [Install] WantedBy=multi-user.target >/usr/lib/systemd/system/$name.service
    ln -s /usr/lib/systemd/system/$name.service /etc/systemd/system/multi-user.target.wants
done
telinit q
until [ "$(cat /root/ran | wc -l)" = 2 ]; do sleep 0.1; done 2>/dev/null
sed -i '/^# Made by ssi/d; s/echo edited/echo mine/' /etc/init.d/edited
rm /root/ran
"""

PROJECT = """\
nodes = 2
memory = "200M"
swap = "32M"
cpus = 1
data = "64M"
root = "imported.img"
setup = "setup.sh"
inputs = ["note"]
volumes = [".:/src:ro"]
"""

MEMORY_KIB = "awk '/^MemTotal/ { print $2 }' /run/ssi/proc/meminfo"


@pytest.fixture
def older(person: Person, images: Images, request) -> Iterator[Ssi]:
    """`ssi` of a person who uses the older version, and has built its images."""
    commit = request.param
    top = person.home / commit / "top"
    if not unpack_commit(commit, top):
        pytest.skip(f"the history of this checkout does not reach back to {commit}")
    ssi = Ssi(Person(top.with_name("before"), top, person.uid), images)
    make_home(ssi.person, build_commit(commit, top))
    yield ssi
    for cluster in ssi.json("ls"):
        ssi("stop", str(cluster["id"]))
    shutil.rmtree(top.parent)


def upgrade(older: Ssi, person: Person, images: Images) -> Ssi:
    """Replace the older version and its images in the same home; return the new command."""
    older.try_("stop")
    ssi = Ssi(Person(older.person.home, person.top, person.uid), images)
    for directory in "cache/ssi/images", "run":
        shutil.rmtree(ssi.person.home / directory)
    make_home(ssi.person)
    older.person = ssi.person  # the fixture stops what is left
    return ssi


@contextlib.contextmanager
def upgraded(older: Ssi, person: Person, images: Images, *options: str) -> Iterator[Cluster]:
    """Stop the older version's cluster, and start it with this version."""
    ssi = upgrade(older, person, images)
    ssi("start", *([] if "--again" in options else ["2"]), *options)
    yield Cluster(ssi, 10001, 2)
    ssi("stop")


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


def list_runs(cluster: Cluster) -> list[str]:
    """Return the services that have run, once the boot is over."""
    wait_until(
        lambda: cluster.try_run(1, "systemctl", "is-system-running").out != "starting\n",
        "the boot is over",
    )
    return sorted(cluster.try_run(1, "cat", "/root/ran").out.split())


@pytest.mark.parametrize("older", ["fa0d57a"], indirect=True)
def test_its_mirror_addresses_and_scripts_work(older: Ssi, person: Person, images: Images) -> None:
    older("start", "3", "--disks", "2")
    before = Cluster(older, 10001, 3)
    address = "<cvip><ip_addr>192.168.50.201</ip_addr></cvip>"
    before.run(1, "sh", "-c", 'echo "$0" >>/etc/cvip.conf; echo mirrored >/root/file', address)
    before.run(1, "bash", "-c", WRITE_SCRIPTS)

    ssi = upgrade(older, person, images)
    ssi("start", "3", "--disks", "2")
    after = Cluster(ssi, 10001, 3)
    wait_until(lambda: "192.168.50.201" in after.run(2, "cluster", "-a"), "the address is served")
    wait_until(lambda: len(list_runs(after)) >= 2, "the services have run")
    assert list_runs(after) == ["made", "mine"]
    wait_until(lambda: "whole" in after.run(3, "cluster", "disks"), "the mirror is whole")
    after.crash(1)
    assert after.run(3, "cat", "/root/file") == "mirrored\n"


@pytest.mark.parametrize("older", ["91dd7fe5"], indirect=True)
def test_its_disks_snapshots_and_options_open(older: Ssi, person: Person, images: Images) -> None:
    def write(word: str) -> None:
        for node in 1, 2:
            before.run(node, "sh", "-c", f"echo {word} {node} | tee /data/file >/root/file")

    def read() -> list[str]:
        return [after.run(node, "cat", "/data/file", "/root/file") for node in (1, 2)]

    older("start", "2", "--data", "64M", "--memory", "300M")
    before = Cluster(older, 10001, 2)
    write("saved")
    older("snapshot", "save", "running")
    write("last")

    with upgraded(older, person, images, "--again") as after:
        assert 250 << 10 < int(after.run(2, "sh", "-c", MEMORY_KIB)) <= 300 << 10
        assert read() == ["last 1\nlast 2\n", "last 2\nlast 2\n"]
        assert [one["name"] for one in after.ssi.json("snapshot", "ls")] == ["running"]
        after.restore("running")
        assert read() == ["saved 1\nsaved 2\n", "saved 2\nsaved 2\n"]
        assert after.run(1, "bash", "-c", MIGRATE) == "2\n"


@pytest.mark.parametrize("older", ["91dd7fe5"], indirect=True)
def test_its_units_and_timers_continue(older: Ssi, person: Person, images: Images) -> None:
    older("start", "2")
    Cluster(older, 10001, 2).run(1, "bash", "-c", WRITE_UNITS)
    with upgraded(older, person, images) as after:
        states = after.try_run(2, "systemctl", "is-enabled", "on", "off", "hidden").out
        assert states.split() == ["enabled", "disabled", "masked"]
        wait_until(lambda: len(list_runs(after)) >= 2, "the services have run")
        assert list_runs(after) == ["missed", "on"]


@pytest.mark.parametrize("older", ["91dd7fe5"], indirect=True)
def test_its_project_and_imported_root_open(older: Ssi, person: Person, images: Images) -> None:
    home = older.person.home
    shutil.copyfile(make_sample("musl"), home / "image.tar")
    (home / "note").write_text("from the host\n")
    (home / "setup.sh").write_text("cp /src/note /root/prepared\n")
    (home / "ssi.toml").write_text(PROJECT)
    source = "--source", str(unpack_their_linux(home / "linux"))
    older("build", "root", *source, "--from", "image.tar", "--size", "1G", "-o", "imported.img")
    older("start")
    older("exec", "2", "--", "sh", "-c", "echo written >/root/file")

    ssi = upgrade(older, person, images)
    assert ssi.json("start") == {"id": 10001, "nodes": [1, 2]}
    said = ssi("exec", "1", "--", "cat", "/root/prepared", "/root/file", "/src/note")
    assert said == "from the host\nwritten\nfrom the host\n"
    ssi("stop")
    ssi("start", "2", "--new", "--no-file", "-r", "imported.img")
    assert ssi("exec", "1", "--", "onnode", "2", "clusternode_num") == "2\n"


@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
def test_its_cordons_stay(older: Ssi, person: Person, images: Images) -> None:
    older("start", "2")
    older("cordon", "2")
    with upgraded(older, person, images) as after:
        states = [json.loads(after.run(1, "cluster", "-V", node, "--json")) for node in "12"]
        # In the older version, too, a cordoned node starts as a drained one.
        assert [one.get("cordon") for one in states] == [None, "drained"]


@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
def test_its_standalone_nodes_keep_their_disks(older: Ssi, person: Person, images: Images) -> None:
    change = "hostname >/root/file; rm /etc/issue; cat /etc/machine-id"
    older("start", "2", "--separate")
    ids = [older("exec", node, "--", "sh", "-ec", change) for node in "12"]
    with upgraded(older, person, images, "--again") as after:
        check = "test ! -e /etc/issue; cat /root/file /etc/machine-id"
        said = [after.run(node, "sh", "-ec", check) for node in (1, 2)]
        assert said == [f"node1\n{ids[0]}", f"node2\n{ids[1]}"]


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


@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
def test_its_root_is_updated_for_a_given_ramdisk(
    older: Ssi, person: Person, images: Images
) -> None:
    older("start", "1")
    with upgraded(older, person, images, "-i", str(images.ramdisk)) as after:
        assert after.run(1, "bash", "-c", MIGRATE) == "2\n"


@pytest.mark.parametrize("older", ["75db9b1", "0f81beba"], indirect=True)
def test_its_ramdisk_is_refused(older: Ssi, ssi: Ssi) -> None:
    ramdisk = older.person.home / "cache/ssi/images" / RAMDISK
    refused = ssi.try_("start", "1", "--new", *ssi.images.options, "-i", str(ramdisk))
    assert refused.status == os.EX_UNAVAILABLE, refused
    assert "the ramdisk is from another version" in refused.err


@pytest.mark.parametrize("older", ["0f81beba"], indirect=True)
@pytest.mark.parametrize("kind", [(), ("--separate",)], ids=["single", "standalone"])
def test_its_root_is_refused_without_images_to_update_it(
    older: Ssi, ssi: Ssi, kind: tuple[str, ...]
) -> None:
    root = older.person.home / "cache/ssi/images/root/trixie/root.img"
    refused = ssi.try_("start", "1", "--new", *kind, *ssi.images.options, "-r", str(root))
    assert refused.status == 1, refused
    assert "has the programs of another version" in refused.err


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

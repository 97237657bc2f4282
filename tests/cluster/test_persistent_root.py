# SPDX-License-Identifier: GPL-2.0-or-later
"""The root that a cluster has kept goes on with the programs of this version of ssi."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from collections.abc import Iterator

import pytest

from ssi.common.tools import VERSION_FILE
from ssi.testing import wait_until
from support.clusters import Cluster, Images, Ssi, kill_daemon, make_home, started
from support.person import Person

AGE = """
set -e
echo mine >/root/mine
echo '# mine' >>/etc/inittab.ssi
echo mine >/usr/local/bin/mine
rm /etc/profile.d/ssi-password.sh
echo >/usr/lib/ssi/src/ssi/gone.py
echo >/usr/lib/ssi/criu.preload.so
for program in bin/onnode lib/ssi/command lib/ssi/launcher lib/ssi/fifokeeper; do
    printf '#!/bin/false\n' >/usr/$program.old
    chmod 755 /usr/$program.old
    mv /usr/$program.old /usr/$program
done
"""
"""Programs that do not work stand for those that speak as an older version did."""

LOOK = """
set -e
cat /root/mine /usr/local/bin/mine
tail -n 1 /etc/inittab.ssi
[ ! -e /usr/lib/ssi/src/ssi/gone.py ]
[ ! -e /usr/lib/ssi/criu.preload.so ]
[ -s /etc/profile.d/ssi-password.sh ]
python3 -c 'import ssi.api; print(ssi.api.node_number())'
onnode 1 clusternode_num
stat -c %a /usr/lib/ssi/homecoming
"""


@pytest.fixture
def ssi(person: Person, images: Images) -> Iterator[Ssi]:
    """`ssi` of a person with self-built images: only such images renew a root."""
    ssi = Ssi(Person(person.home / "keeper", person.top, person.uid), images)
    make_home(ssi.person)
    yield ssi
    for cluster in ssi.json("ls"):
        ssi("stop", str(cluster["id"]))
    ssi("clean", "--kept")
    shutil.rmtree(ssi.person.home)


def test_it_gets_the_programs_and_keeps_what_people_wrote(ssi: Ssi) -> None:
    begun = ssi.try_("start", "1")
    assert begun.status == 0, begun
    assert "updated" not in begun.err
    cluster = Cluster(ssi, 10001, 1)
    cluster.run(1, "sh", "-c", AGE)
    ssi("stop")
    place = ssi.person.state / "ssi/10001/cluster.json"
    spec = json.loads(place.read_text())
    assert spec.pop("software")
    place.write_text(json.dumps(spec))
    again = ssi.try_("start", "1")
    assert again.status == 0, again
    assert "updated ssi's programs in the root file system" in again.err
    seen = cluster.run(1, "sh", "-c", LOOK)
    assert seen.split("\n") == ["mine", "mine", "# mine", "1", "1", "5755", ""]
    ssi("stop")
    assert "updated" not in ssi.try_("start", "1").err, "once is enough"


def test_a_given_ramdisk_keeps_the_programs_of_its_version_and_refuses_others(ssi: Ssi) -> None:
    ssi("start", "1")
    cluster = Cluster(ssi, 10001, 1)
    cluster.run(1, "sh", "-c", "echo '# mine' >>/usr/lib/ssi/src/ssi/api.py")
    ssi("stop")
    (ssi.person.home / "cache/ssi/images/root/trixie/software.tar").touch()  # as a build does
    ramdisk = str(shutil.copy(ssi.images.ramdisk, ssi.person.home / "own-ramdisk"))
    ssi("start", "1", "-i", ramdisk)
    assert cluster.run(1, "tail", "-n", "1", "/usr/lib/ssi/src/ssi/api.py") == "# mine\n"

    cluster.run(1, "sh", "-c", f"echo 1 >{VERSION_FILE}")
    kill_daemon(cluster, 1)  # as between `ssi renew` and the reboot
    wait_until(lambda: cluster.try_run(1, "onnode", "1", "true").status == 0, "ssid is back")
    ssi("stop")
    refused = ssi.try_("start", "1", "-i", ramdisk)
    assert refused.status == 1, refused
    assert "run `ssi start` without -i" in refused.err
    assert "updated ssi's programs" in ssi.try_("start", "1").err
    assert cluster.run(1, "onnode", "1", "clusternode_num") == "1\n"


def test_the_unit_of_autostart_stops_and_starts_its_cluster(ssi):
    def read(key):
        (line,) = (one for one in unit.read_text().splitlines() if one.startswith(f"{key}="))
        return shlex.split(line.partition("=")[2].removeprefix("-"))

    with started(ssi, 2) as cluster:
        ssi("autostart", "-c", str(cluster.number))
        wanted = ssi.person.home / ".config/systemd/user/default.target.wants"
        unit = wanted / f"ssi-{cluster.number}.service"
        cluster.run(1, "sh", "-c", "echo kept >/srv/word")
        for key in "ExecStop", "ExecStart":
            argv = [*ssi.person.prefix, "env", *read("Environment"), *read(key)]
            subprocess.run(argv, env={"HOME": ssi.person.home}, cwd="/", check=True)
        assert cluster.run(2, "cat", "/srv/word") == "kept\n"
        ssi("autostart", "-c", str(cluster.number), "--off")
        assert not list(wanted.parent.rglob("*.service"))

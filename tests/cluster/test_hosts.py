# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters start on hosts with unusual paths or a small /dev/shm, and with the least memory."""

from __future__ import annotations

import subprocess

import pytest

from support.clusters import COMMAND_S, Ssi
from support.marks import only_with

ODD_HOME = """\
set -e
mkdir -p "$HOME/.ssiuml" "$XDG_RUNTIME_DIR" "$TMPDIR"
cp "$1" "$HOME/linux#1"
cp "$2" "$HOME/ramdisk"
printf 'KERNEL=~/linux#1  # mine\\nINITRD=~/ramdisk\\nMEMORY=96\\n' >"$HOME/.ssiuml/ssiuml.conf"
ssi start 1 -r "$3" --swap 0.5G >&2
trap 'ssi rm 1 >&2; ssi clean --kept 10001 >&2; rm -rf "$HOME"; rmdir /tmp/ssi-$(id -u) || :' EXIT
ssi exec 1 -- python3 -c 'print(6 * 7)'
ssi exec 1 -- blockdev --getsize64 /dev/ubdb
"""


@only_with("uml")  # ssiuml.conf names the kernel
def test_a_home_with_a_space_a_comma_and_a_colon_and_the_least_memory(ssi: Ssi) -> None:
    person, images = ssi.person, ssi.images
    home = person.home / "Ann, B: C"
    environment = {
        **person.environment,
        "HOME": str(home),
        "XDG_STATE_HOME": f"{home}/state",
        "XDG_RUNTIME_DIR": f"{home}/r",
        "TMPDIR": f"{home}/tmp",
    }
    words = map(str, (images.kernel, images.ramdisk, images.root))
    done = subprocess.run(
        [*person.prefix, "sh", "-c", ODD_HOME, "sh", *words],
        env=environment,
        cwd=person.home,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    assert (done.returncode, done.stdout) == (0, f"42\n{512 << 20}\n"), done.stderr
    assert "96 MB of memory is too little for a node; each node gets 128 MB" in done.stderr


SMALL_SHM = """\
mount -t tmpfs -o size=64m,noexec shm /dev/shm || exit 99
set -e
ssi start 1 -m 400M "$@" >&2
trap 'ssi rm 1 >&2; ssi clean --kept 10001 >&2' EXIT
ssi exec 1 -- python3 -c 'print(len(b"x" * (200 << 20)) >> 20)'
"""


def test_a_node_needs_no_room_in_a_containers_dev_shm(ssi: Ssi) -> None:
    person = ssi.person
    own = str(person.home / "container")
    environment = {**person.environment, "XDG_STATE_HOME": own}
    alone = ["unshare", "--user", "--map-root-user", "--mount"]
    words = ssi.images.options
    done = subprocess.run(
        [*person.prefix, *alone, "sh", "-c", SMALL_SHM, "sh", *words],
        env=environment,
        cwd=person.home,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=COMMAND_S,
        check=False,
    )
    if done.returncode == 99 or done.stderr.startswith("unshare:"):
        pytest.skip("no user namespace in which a small /dev/shm could be mounted: allow them")
    assert (done.returncode, done.stdout) == (0, "200\n"), done.stderr

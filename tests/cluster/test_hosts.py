# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters start on hosts with unusual paths, and with the least memory that can be asked for."""

from __future__ import annotations

import subprocess

from support.clusters import COMMAND_S, Ssi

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


def test_a_home_with_a_space_a_comma_and_a_colon_and_the_least_memory(ssi: Ssi) -> None:
    person, images = ssi.person, ssi.images
    home = person.home / "Ann, B: C"
    environment = {
        **person.environment, "HOME": str(home), "XDG_STATE_HOME": f"{home}/state",
        "XDG_RUNTIME_DIR": f"{home}/r", "TMPDIR": f"{home}/tmp",
    }  # fmt: skip
    words = map(str, (images.kernel, images.ramdisk, images.root))
    done = subprocess.run(
        [*person.prefix, "sh", "-c", ODD_HOME, "sh", *words], env=environment, cwd=person.home,
        stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=COMMAND_S, check=False,
    )  # fmt: skip
    assert (done.returncode, done.stdout) == (0, f"42\n{512 << 20}\n"), done.stderr
    assert "96 MB of memory are too little for a node: each node gets 128 MB" in done.stderr

# SPDX-License-Identifier: GPL-2.0-or-later
"""The shell scripts that ssid runs.

They are in the ramdisk, so they have ssid's version whatever the root's is. The userland cannot see
the ramdisk, so a shell gets a script's text, and not its path.
"""

from __future__ import annotations

from pathlib import Path

from ssi.node.base.smallfiles import read_text

DIRECTORY = Path("/usr/lib/ssi/scripts")


def read_script(name: str) -> str:
    """Return a script for `sh -c`; raises OSError. Do not call this within `in_userland`.

    Lines that begin with # are left out: `ps` would show them, and `pkill -f` would match them.
    """
    lines = read_text(DIRECTORY / name).splitlines(keepends=True)
    return "".join(line for line in lines if not line.startswith("#"))

# SPDX-License-Identifier: GPL-2.0-or-later
"""The processes of a process group, as the host's /proc has them."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from ssi.host.processes import group_members


def test_a_name_need_not_be_text(tmp_path: Path) -> None:
    # The kernel cuts a name after 15 bytes, here in the middle of a character.
    program = tmp_path / ("ä" * 8)
    program.symlink_to(shutil.which("sh") or "")
    with subprocess.Popen(
        [program, "-c", "echo; read line"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        start_new_session=True,
    ) as child:
        assert child.stdout
        child.stdout.readline()
        assert group_members(child.pid) == [child.pid]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Older versions of ssi, from this checkout's history."""

from __future__ import annotations

import subprocess
from pathlib import Path

from ssi.host.paths import TOP


def unpack_commit(commit: str, top: Path, venv: Path) -> bool:
    """Put a commit's files into `top`; return False if the history lacks the commit."""
    archive = subprocess.run(["git", "archive", commit], cwd=TOP, capture_output=True, check=False)
    if archive.returncode:
        return False
    top.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xC", top], input=archive.stdout, check=True)
    (top / ".venv").symlink_to(venv)
    return True

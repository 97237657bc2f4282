# SPDX-License-Identifier: GPL-2.0-or-later
"""The wheel's build hook, which hatchling calls for `make package` and for `pip install URL`.

The wheel contains a directory `ssi_home` that is laid out like a checkout. SSI_SHIPPED is a
directory of prebuilt files to include, and SSI_PLATFORM is their platform; without them, the first
start builds the files. SSI_SITE is the manual's site; without it, the wheel contains only the
Markdown pages. SSI_LICENCES is a directory with the licences of the prebuilt files.
"""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

DOCUMENTS = "*.md", "bench/*.md", "docs/**/*", "examples/**/*"


class Hook(BuildHookInterface):  # type: ignore[misc]
    """Adds the files that are not in git."""

    def initialize(self, _version: str, build_data: dict[str, Any]) -> None:
        top = Path(self.root)
        # pip provides the build's packages through PYTHONPATH.
        path = os.pathsep.join([str(top / "src"), os.environ.get("PYTHONPATH", "")])
        environment = {**os.environ, "PYTHONPATH": path}
        pages = str(top / "build/man")
        subprocess.run([sys.executable, "-m", "ssi.cli.manual", pages], env=environment, check=True)
        build_data["shared_data"][pages] = "share/man"
        for file in (file for pattern in DOCUMENTS for file in top.glob(pattern)):
            name = file.relative_to(top)
            if file.is_file() and not any(part.startswith((".", "__pyc")) for part in name.parts):
                build_data["shared_data"][str(file)] = f"share/doc/ssi/{name}"
        if site := os.environ.get("SSI_SITE"):
            build_data["shared_data"][site] = "share/doc/ssi/html"
        if licences := os.environ.get("SSI_LICENCES"):
            build_data["shared_data"][licences] = "share/doc/ssi/licences"
        xterm = top / "src/ssi/web/static/xterm"
        if not xterm.exists():
            # Everything except `ssi web` works without xterm.js.
            subprocess.run(
                [sys.executable, top / "tools/fetch_xterm.py", xterm], env=environment, check=False
            )
        if shipped := os.environ.get("SSI_SHIPPED"):
            build_data["force_include"][shipped] = "ssi_home/shipped"
            build_data.update(tag=f"py3-none-{os.environ['SSI_PLATFORM']}", pure_python=False)

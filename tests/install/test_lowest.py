# SPDX-License-Identifier: GPL-2.0-or-later
"""The lowest versions that pyproject.toml allows are versions that work."""

from __future__ import annotations

import importlib.metadata
import subprocess
import sys
import tomllib

from ssi.host.paths import TOP

RUNNERS = "hypothesis", "pytest", "pytest-timeout", "pexpect"
USERS = "cli/test_table.py", "cli/test_completion.py", "web/test_authentication.py"
"""The unit tests that use rich, shtab, starlette, uvicorn and wsproto."""

OTHERS = """
import io, urwid, zstandard
from ssi.top import app, screen
shown = screen.Screen()
shown.show_message("it works")
shown.ask(urwid.Edit("PID: "))
assert b"it works" in b"".join(shown.frame.render((80, 24), focus=True).text)
packed = io.BytesIO()
with zstandard.ZstdCompressor(1).stream_writer(packed, closefd=False) as sink:
    sink.write(b"ramdisk")
assert zstandard.open(io.BytesIO(packed.getvalue())).read() == b"ramdisk"
"""


def run(*argv, cwd=TOP):
    done = subprocess.run(argv, cwd=cwd, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


def test_the_lowest_versions_work(tmp_path):
    wanted = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["dependencies"]
    assert all(">=" in one for one in wanted)
    lowest = [one.replace(">=", "==") for one in wanted]
    runners = [f"{name}=={importlib.metadata.version(name)}" for name in RUNNERS]
    python = tmp_path / "bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", tmp_path)
    run(
        sys.executable,
        "-m",
        "pip",
        "--python",
        python,
        "install",
        "--no-compile",
        *lowest,
        *runners,
    )
    # An old package may use what a newer package deprecates.
    options = "-p", "no:cacheprovider", "-W", "ignore::DeprecationWarning"
    run(python, "-P", "-m", "pytest", *options, *(f"tests/unit/{name}" for name in USERS))
    run(python, "-c", OTHERS, cwd=TOP / "src")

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
"""The unit tests that use rich, shtab, starlette, uvicorn and websockets."""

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


def install_lowest(base, venv, *others):
    """Return the interpreter of a new environment that has the lowest versions."""
    wanted = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]["dependencies"]
    assert all(">=" in one for one in wanted)
    lowest = [one.replace(">=", "==") for one in wanted]
    python = venv / "bin/python"
    run(base, "-m", "venv", "--without-pip", venv)
    run(
        sys.executable, "-m", "pip", "--python", python, "install", "--no-compile", *lowest, *others
    )
    return python


def test_all_modules_load_in_debians_python(tmp_path):
    python = install_lowest("/usr/bin/python3", tmp_path, "pytest")
    files = (path.relative_to(TOP / "src") for path in TOP.glob("src/ssi/**/*.py"))
    modules = [".".join(path.with_suffix("").parts) for path in files if path.stem[:2] != "__"]
    run(python, "-Bc", f"import {', '.join(modules)}\n{OTHERS}", cwd=TOP / "src")
    run(python, "-Bm", "ssi", "start", "--help", cwd=TOP / "src")


def test_the_lowest_versions_work(tmp_path):
    runners = [f"{name}=={importlib.metadata.version(name)}" for name in RUNNERS]
    python = install_lowest(sys.executable, tmp_path, *runners)
    # An old package may use what a newer package deprecates.
    options = "-p", "no:cacheprovider", "-W", "ignore::DeprecationWarning"
    run(python, "-P", "-m", "pytest", *options, *(f"tests/unit/{name}" for name in USERS))
    run(python, "-c", OTHERS, cwd=TOP / "src")

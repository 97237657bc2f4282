# SPDX-License-Identifier: GPL-2.0-or-later
"""`make setup`: asks for root only for missing requirements, and says why."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from ssi.host.packages import LIST
from ssi.host.paths import TOP

SCRIPT = TOP / "tools/install-packages"

TOOLS = {
    # Knows all packages but these.
    "dpkg-query": 'for p; do :; done; case $p in bc|xterm|flex) echo "not-installed";; '
    "*) printf installed;; esac",
    "apt-get": 'echo "apt-get $*" >>"$LOG"',
    "id": 'echo "$FAKE_UID"',
}


@pytest.fixture
def tools(tmp_path: Path) -> Path:
    """Return a directory with programs that only record their arguments."""
    for name, script in TOOLS.items():
        put(tmp_path / name, script)
    return tmp_path


def put(path: Path, script: str) -> None:
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)


def run(tools: Path, *, uid: int, path: str = "/usr/bin:/bin") -> tuple[int, str, list[str]]:
    log = tools / "log"
    environment = {"PATH": f"{tools}:{path}", "LOG": str(log), "FAKE_UID": str(uid)}
    done = subprocess.run(
        ["sh", SCRIPT, LIST],
        check=False,
        text=True,
        env=environment,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    asked = log.read_text().splitlines() if log.exists() else []
    return done.returncode, done.stdout, asked


def test_root_installs_what_is_missing_and_says_why(tools: Path) -> None:
    status, said, asked = run(tools, uid=0)
    assert status == 0
    assert len(asked) == 2
    assert asked[0].endswith(" update")
    assert asked[1].endswith("install -y --no-install-recommends flex bc")
    assert "computes the kernel's time constants" in said
    # xterm is a matter of taste, not a requirement.
    assert "xterm" not in said
    assert "sudo" not in said


def test_another_user_is_told_what_sudo_is_for(tools: Path) -> None:
    put(tools / "sudo", 'echo "sudo $*" >>"$LOG"; exec "$@"')
    status, said, asked = run(tools, uid=1000)
    assert status == 0
    assert "sudo is used for one thing" in said
    assert [line.split()[0] for line in asked] == ["sudo", "apt-get", "sudo", "apt-get"]


def test_without_sudo_the_command_for_root_is_told(tools: Path) -> None:
    only = tools / "only"
    only.mkdir()
    for name in ("awk", "sh", "env"):
        (only / name).symlink_to(f"/usr/bin/{name}")
    status, said, asked = run(tools, uid=1000, path=str(only))
    assert status == 1
    assert said.endswith("As root, run: apt-get install flex bc\n")
    assert asked == []


def test_nothing_is_said_when_nothing_is_missing(tools: Path) -> None:
    put(tools / "dpkg-query", "printf installed")
    assert run(tools, uid=1000) == (0, "", [])


def test_another_distribution_is_sent_to_the_doctor(tools: Path) -> None:
    (tools / "dpkg-query").unlink()
    only = tools / "only"
    only.mkdir()
    (only / "sh").symlink_to("/usr/bin/sh")
    status, said, _ = run(tools, uid=1000, path=str(only))
    assert status == 0
    assert "ssi doctor" in said


def test_requirements_are_those_of_the_project() -> None:
    done = subprocess.run(
        [sys.executable, TOP / "tools/requirements.py", TOP / "pyproject.toml", "dev"],
        check=True,
        capture_output=True,
        text=True,
    )
    names = [line.partition(">")[0] for line in done.stdout.splitlines()]
    assert {"rich", "shtab", "pytest", "mypy"} <= set(names)
    assert os.linesep.join(names).islower()


@pytest.fixture
def old_venv(tmp_path):
    """A working environment of Debian's Python, as an earlier `make setup` left it."""
    subprocess.run(["/usr/bin/python3", "-m", "venv", tmp_path / "venv"], check=True)
    if read_version(tmp_path / "venv/bin/python") >= sys.version_info[:2]:
        pytest.skip("Debian's Python is not older than the one that runs the tests")
    return tmp_path / "venv"


def read_version(python):
    said = subprocess.check_output([python, "-V"], text=True)
    return tuple(map(int, said.split()[1].split(".")[:2]))


def make_venv(python, venv):
    argv = [TOP / "tools/make-venv", python, venv]
    return subprocess.run(argv, check=False, capture_output=True, text=True)


def test_an_environment_of_another_python_is_replaced_once(old_venv):
    assert make_venv(sys.executable, old_venv).returncode == 0
    assert read_version(old_venv / "bin/python") == sys.version_info[:2]
    (old_venv / "kept").touch()
    assert make_venv(sys.executable, old_venv).returncode == 0
    assert (old_venv / "kept").exists()


@pytest.mark.parametrize("python", ["/usr/bin/python3", "/nowhere/python3"])
def test_an_unsuitable_python_is_refused_and_the_environment_stays(old_venv, python):
    refused = make_venv(python, old_venv)
    wanted = (TOP / ".python-version").read_text().strip()
    assert refused.returncode == 1
    assert refused.stderr.startswith(f"Python {wanted} or later is needed, but {python} is")
    assert (old_venv / "bin/pip").exists()

# SPDX-License-Identifier: GPL-2.0-or-later
"""`make install`: an installation that needs nothing of the checkout, and goes without a trace."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.host.paths import TOP

COMMANDS = {"ssi", "ssi-start", "ssi-add", "ssi-rm", "ssi-stop", "ssi-ls"}
PREFIX = Path("/opt/ssi")


def make(target: str, prefix: Path, **variables: str) -> None:
    words = [f"{name}={value}" for name, value in variables.items()]
    done = subprocess.run(
        ["make", "-C", str(TOP), target, f"PREFIX={prefix}", *words],
        check=False,
        text=True,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
    )
    assert done.returncode == 0, done.stdout


def run(command: Path, *words: str, home: Path) -> subprocess.CompletedProcess[str]:
    environment = {"PATH": "/usr/bin:/bin", "HOME": str(home), "XDG_RUNTIME_DIR": str(home)}
    return subprocess.run(
        [command, *words], env=environment, check=False, capture_output=True, text=True, cwd="/"
    )


def list_files(directory: Path) -> set[str]:
    return {str(path.relative_to(directory)) for path in directory.rglob("*") if not path.is_dir()}


@pytest.fixture(scope="module")
def destdir() -> Iterator[Path]:
    """An installation that was staged and then moved, as a package's is."""
    # Not pytest's own directory: the start of any other pytest closes that to other users.
    with tempfile.TemporaryDirectory(prefix="ssi-") as directory:
        Path(directory).chmod(0o755)
        stage = Path(directory, "stage")
        make("install", PREFIX, DESTDIR=str(stage))
        yield stage.rename(stage.with_name("moved"))


@pytest.fixture
def prefix(destdir: Path) -> Path:
    return destdir / PREFIX.relative_to("/")


def test_destdir_stands_before_everything(destdir: Path, prefix: Path) -> None:
    assert [*destdir.glob("*"), *destdir.glob("*/*")] == [prefix.parent, prefix]


def test_commands_are_there_and_run(prefix: Path, tmp_path: Path) -> None:
    assert {path.name for path in (prefix / "bin").iterdir()} == COMMANDS
    listed = run(prefix / "bin/ssi-ls", home=tmp_path)
    assert (listed.returncode, listed.stderr) == (0, "")
    helped = run(prefix / "bin/ssi-start", "--help", home=tmp_path)
    assert helped.stdout.startswith("usage: ssi start ")


@pytest.mark.parametrize("page", ["ssi", "ssi-start", "ssiuml.conf"])
def test_man_finds_the_pages(prefix: Path, tmp_path: Path, page: str) -> None:
    shown = run(Path("env"), f"PATH={prefix}/bin:/usr/bin", "man", page, home=tmp_path)
    assert f"{page} - " in shown.stdout


def test_the_manual_is_installed_as_a_site(prefix: Path) -> None:
    wanted = {"index.html", "searchindex.js", "docs/tutorial.html", "_images/architecture.svg"}
    assert wanted <= list_files(prefix / "share/doc/ssi/html")


def test_bash_completes_a_verb(prefix: Path, tmp_path: Path) -> None:
    script = (
        f". {prefix}/share/bash-completion/completions/ssi; COMP_WORDS=(ssi mig) COMP_CWORD=1;"
        '$(complete -p ssi | sed "s/.*-F //"); echo "${COMPREPLY[@]}"'
    )
    assert run(Path("bash"), "-c", script, home=tmp_path).stdout == "migrate\n"


def test_nothing_leads_back_to_the_checkout(prefix: Path) -> None:
    for path in prefix.rglob("*"):
        if path.is_symlink():
            assert not path.resolve().is_relative_to(TOP), path
        elif path.is_file() and path.suffix != ".pyc":
            assert f"{TOP}/".encode() not in path.read_bytes(), path


def test_everybody_may_read_and_nobody_else_write(prefix: Path) -> None:
    for path in prefix.rglob("*"):
        if not path.is_symlink():
            mode = path.stat().st_mode
            wanted = 0o555 if path.is_dir() else 0o444
            assert mode & wanted == wanted, path
            assert not mode & 0o022, path


def test_all_that_the_program_looks_for_is_there(prefix: Path) -> None:
    library = prefix / "lib/ssi"
    for directory in ("src", "image", "native", "bin"):
        wanted = {name for name in list_files(TOP / directory) if "__pycache__" not in name}
        assert wanted <= list_files(library / directory)


@pytest.mark.skipif(os.getuid() != 0, reason="trying out another user needs root")
def test_another_user_may_run_it(prefix: Path) -> None:
    done = subprocess.run(
        [prefix / "bin/ssi", "--help"],
        user="nobody",
        group="nogroup",
        extra_groups=[],
        check=False,
        capture_output=True,
        text=True,
        cwd="/",
        env={"PATH": "/usr/bin:/bin"},
    )
    assert done.returncode == 0, done.stderr


def test_a_second_time_removes_what_is_gone_and_uninstall_removes_all(
    destdir: Path, tmp_path: Path
) -> None:
    """Works on a copy, because the other tests need the installation."""
    copy = shutil.copytree(destdir, tmp_path / "copy", symlinks=True)
    prefix = copy / PREFIX.relative_to("/")
    stale = prefix / "lib/ssi/src/ssi/cli/teleport.py"
    stale.touch()
    make("install", prefix)
    assert not stale.exists()
    assert run(prefix / "bin/ssi", "ls", home=tmp_path).returncode == 0
    make("uninstall", PREFIX, DESTDIR=str(copy))
    assert list_files(copy) == set()

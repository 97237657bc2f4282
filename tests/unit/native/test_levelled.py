# SPDX-License-Identifier: GPL-2.0-or-later
"""The library that is loaded below bash-ll: which programs begin by way of the daemon."""

from __future__ import annotations

import contextlib
import subprocess
import sys
from pathlib import Path

import pytest

from ssi.common.watch import IN_OPEN, Watch
from ssi.host.build import native
from ssi.host.build.compiled import SHARED
from ssi.host.paths import NATIVE
from ssi.node.base.smallfiles import is_readable
from ssi.node.services.leveller.programs import BITS, ProgramScores, find_programs

SAY = "#!/bin/sh\nshift\necho placed $*\n"
STARTS = {
    "execve": "import os; os.execve('/bin/echo', ['echo', 'a'], os.environ)",
    "execv": "import os; os.execv('/bin/echo', ['echo', 'a'])",
    "vfork": "import subprocess; subprocess.run(['/bin/echo', 'a'])",
    "posix_spawn": (
        "import os; os.waitpid(os.posix_spawn('/bin/echo', ['echo', 'a'], os.environ), 0)"
    ),
    "posix_spawnp": (
        "import os; os.waitpid(os.posix_spawnp('echo', ['echo', 'a'], os.environ), 0)"
    ),
}


class Library:
    """The library, with a file of its own and a stub for `place`."""

    def __init__(self, directory: Path) -> None:
        self.file = directory / "staying"
        place = directory / "place"
        place.write_text(SAY)
        place.chmod(0o755)
        self.loadavg, self.forks = directory / "loadavg", directory / "forks"
        paths = {"STAYING": self.file, "PLACE": place, "LOADAVG": self.loadavg, "FORKS": self.forks}
        flags = (*SHARED, *native.WARNINGS, *(f'-D{name}="{paths[name]}"' for name in paths))
        native.compile_program(NATIVE / "lib/levelled.c", directory / "levelled.so", flags)
        self._environment = {"PATH": "/usr/bin:/bin", "LD_PRELOAD": f"{directory}/levelled.so"}

    def run(self, *argv: str) -> str:
        """Run a program with the library loaded."""
        done = subprocess.run(argv, env=self._environment, capture_output=True, check=False)
        return (done.stdout + done.stderr).decode()


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Library:
    return Library(tmp_path_factory.mktemp("levelled"))


@pytest.mark.parametrize("way", STARTS)
def test_each_way_to_start_a_program(library: Library, way: str) -> None:
    library.file.write_bytes(bytes(BITS // 8 + 1))
    begun = [sys.executable, "-S", "-c", STARTS[way]]
    assert library.run(*begun).startswith("placed /")
    library.file.unlink()
    assert library.run(*begun) == "a\n"


def test_a_shell_and_what_searches_the_path(library: Library) -> None:
    library.file.write_bytes(bytes(BITS // 8 + 1))
    assert "placed /usr/bin/echo echo 1 2" in library.run("env", "echo", "1 2")
    assert "No such file" in library.run("env", "no-such-program")
    library.file.unlink()
    assert library.run("env", "echo", "1 2") == "1 2\n"


def test_what_is_light_stays(library: Library) -> None:
    programs = ProgramScores(library.file)
    programs.update(0)
    assert library.run("env", "echo", "1").startswith("placed")
    programs.learn(Path("/bin/echo").stat().st_ino, light=True)
    assert library.run("env", "echo", "1") == "1\n"
    assert library.run("env", "cat", "/dev/null").startswith("placed")
    with subprocess.Popen(["/bin/cat"], stdin=subprocess.PIPE) as cat:
        [inode] = find_programs([cat.pid, 0])
    programs.learn(inode, light=False)
    programs.learn(inode, light=True)
    assert library.run("env", "cat", "/dev/null").startswith("placed")
    programs.keep(inode)
    assert library.run("env", "cat", "/dev/null") == ""
    programs.update(None)
    assert library.run("env", "head", "/dev/null") == ""


@pytest.mark.parametrize(("runnable", "asks"), [(1, False), (2, False), (3, True), (120, True)])
def test_the_library_asks_only_with_a_long_run_queue(library, runnable, asks):
    ProgramScores(library.file).update(2)
    library.loadavg.write_text(f"7.00 0.58 0.59 {runnable}/467 32790\n")
    assert library.run("env", "echo", "1").startswith("placed") == asks


def test_the_library_tells_of_a_fork(library):
    library.forks.touch()
    with contextlib.closing(Watch([library.forks], IN_OPEN)) as forks:
        library.run(sys.executable, "-S", "-c", "pass")
        assert not is_readable(forks.fileno())
        library.run(sys.executable, "-S", "-c", "import os; os.fork()")
        assert is_readable(forks.fileno())


def test_what_runs_as_another_user_stays(library: Library, tmp_path: Path) -> None:
    library.file.write_bytes(bytes(BITS // 8 + 1))
    program = tmp_path / "program"
    program.write_bytes(Path("/bin/echo").read_bytes())
    program.chmod(0o4755)
    assert library.run("env", str(program), "1") == "1\n"
    program.chmod(0o755)
    assert library.run("env", str(program), "1").startswith("placed")

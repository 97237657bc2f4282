# SPDX-License-Identifier: GPL-2.0-or-later
"""Which processes are levelled."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from ssi.node.services.leveller import subjects
from ssi.node.services.leveller.subjects import Registered, is_subject, is_users, parse_list
from ssi.testing import wait_until


@contextmanager
def sleeping(**environment: str) -> Iterator[int]:
    """Run a process below a parent that has these words in its environment."""
    script = "sleep 60 & echo $!; wait"
    words = {"PATH": os.environ["PATH"], **environment}
    with subprocess.Popen(["/bin/sh", "-c", script], env=words, stdout=subprocess.PIPE) as shell:
        assert shell.stdout
        pid = int(shell.stdout.readline())
        # During exec a process has neither arguments nor an environment.
        place = Path(f"/proc/{pid}")
        wait_until(
            lambda: (
                (place / "cmdline").read_bytes().startswith(b"sleep")
                and (place / "environ").read_bytes()
            ),
            "it sleeps",
        )
        try:
            yield pid
        finally:
            os.kill(pid, 9)


@pytest.fixture(autouse=True)
def all_pids(monkeypatch: pytest.MonkeyPatch) -> None:
    """Count all PIDs as the userland's: this machine has no range for them."""
    monkeypatch.setattr(subjects, "RANGE", 2)


def test_reads_the_list() -> None:
    text = "# ours\n/usr/bin/make  # builds\n\n  /opt/job\nnot/full\n"
    assert parse_list(text) == {"/usr/bin/make", "/opt/job"}


def test_the_list_is_read_again_when_it_has_changed(tmp_path: Path) -> None:
    file = tmp_path / "loadlevellist"
    registered = Registered(file)
    registered.read()
    assert not registered.programs
    for text in ("/bin/one\n", "/bin/one\n/bin/two\n"):
        file.write_text(text)
        os.utime(file, ns=(len(text), len(text)))
        registered.read()
        assert registered.programs == parse_list(text)
    file.unlink()
    registered.read()
    assert not registered.programs


@pytest.mark.parametrize(
    ("encoding", "name"),
    [("utf-8-sig", "/opt/é"), ("utf-16", "/opt/é"), ("latin-1", "/opt/\udce9")],
)
def test_a_list_as_editors_save_it(tmp_path, encoding, name):
    file = tmp_path / "loadlevellist"
    file.write_text("/opt/é\r\n/bin/two\r\n", encoding)
    registered = Registered(file)
    registered.read()
    assert registered.programs == {name, "/bin/two"}


def test_what_is_below_bash_ll() -> None:
    with sleeping(SSI_LOADLEVEL="1") as pid:
        assert is_subject(pid, frozenset(), (), everything=False)
    with sleeping() as pid:
        assert not is_subject(pid, frozenset(), (), everything=False)


def test_registered_programs_and_what_they_start() -> None:
    shell = os.path.realpath("/bin/sh")
    with sleeping() as pid:
        assert is_subject(pid, frozenset({shell}), (), everything=False)
        assert is_subject(pid, frozenset({"/bin/sh"}), (), everything=False)
        assert not is_subject(pid, frozenset({"/bin/none"}), (), everything=False)
        parent = int(Path(f"/proc/{pid}/stat").read_text().split()[3])
        assert is_subject(pid, frozenset(), {parent}, everything=False)


def test_everything_is_what_users_run() -> None:
    with sleeping() as pid:
        assert is_subject(pid, frozenset(), (), everything=True)
    with sleeping(SSI_SERVICE="/etc/init.d/cron") as pid:
        assert not is_users(pid)
        assert not is_subject(pid, frozenset(), (), everything=True)
    assert not is_users(2**22 - 1)

# SPDX-License-Identifier: GPL-2.0-or-later
"""Compiling small C programs on demand."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from ssi.common.errors import BuildError
from ssi.host import paths
from ssi.host.build import native


@pytest.fixture(autouse=True)
def directories(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    monkeypatch.setattr(paths, "NATIVE", tmp_path)
    (tmp_path / "seven").mkdir()
    (tmp_path / "seven/seven.c").write_text("int main(void) { return 7; }\n")
    return tmp_path


def test_compiles_once_and_again_when_the_source_changes(directories: Path) -> None:
    first = native.program("seven")
    stamp = first.stat().st_mtime_ns
    assert subprocess.run([first], check=False).returncode == 7
    assert native.program("seven") == first
    assert first.stat().st_mtime_ns == stamp
    (directories / "seven/seven.c").write_text("int main(void) { return 8; }\n")
    assert subprocess.run([native.program("seven")], check=False).returncode == 8
    again = native.program("seven")
    assert {path.name for path in first.parent.iterdir()} == {first.name, again.name}


def test_compiles_again_when_the_kernels_header_changes(
    directories: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = native.program("seven")
    (directories / "ssi.h").write_text("#define SSI_MAX_NODE 255\n")
    monkeypatch.setattr(paths, "INTERFACE", directories / "ssi.h")
    assert native.program("seven") != first


def test_says_which_package_is_missing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nonexistent")
    with pytest.raises(BuildError, match="no C compiler") as caught:
        native.program("seven")
    assert "gcc" in (caught.value.hint or "")


def test_reports_the_first_error_and_leaves_nothing(directories: Path) -> None:
    (directories / "seven/seven.c").write_text("int main(void) { return nothing; }\n")
    with pytest.raises(BuildError, match=r"seven\.c does not compile: .*nothing"):
        native.program("seven")
    assert list((directories / "cache/ssi/native").iterdir()) == []


def test_a_missing_source_is_an_expected_error() -> None:
    with pytest.raises(BuildError, match=r"eight\.c"):
        native.program("eight")

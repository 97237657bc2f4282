# SPDX-License-Identifier: GPL-2.0-or-later
"""The doctor's findings before anything is built. tests/cluster/test_doctor.py restricts a host."""

from __future__ import annotations

from pathlib import Path

import pytest

from ssi.common.errors import SsiError
from ssi.host import probes
from ssi.host.build.preconditions import PendingBuild, check_package, require_build
from ssi.host.checks import Fulfillment
from ssi.host.doctor import examine_host
from ssi.host.packages import Need, NeededPackage


@pytest.fixture
def home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    for name in "HOME", "XDG_CACHE_HOME", "XDG_STATE_HOME":
        monkeypatch.setenv(name, str(tmp_path))
    monkeypatch.chdir(tmp_path)
    return tmp_path


def test_every_requirement_is_named_once_and_has_a_remedy(home: Path) -> None:
    checks = examine_host()
    names = [check.name for check in checks]
    assert len(names) == len(set(names))
    for check in checks:
        assert bool(check.remedy) == (check.state is not Fulfillment.OK), check
        assert check.found, check
        assert "\n" not in check.found + check.remedy
    assert not list(home.iterdir())
    kernel = checks[names.index("kernel")]
    assert kernel.state is Fulfillment.OPTIONAL
    assert "has not built its kernel" in kernel.found


def test_a_configured_root_that_is_no_image(home: Path) -> None:
    (home / ".ssiuml").mkdir()
    (home / ".ssiuml/ssiuml.conf").write_text(f"ROOT={__file__}\n")
    (check,) = (one for one in examine_host() if one.name == "root")
    assert check.state is Fulfillment.MISSING


def test_the_project_in_the_current_directory_is_checked(home: Path) -> None:
    (home / "ssi.toml").write_text('volumes = ["gone:/project"]')
    (check,) = (one for one in examine_host() if one.name == "settings")
    assert check.state is Fulfillment.MISSING
    assert "directory does not exist" in check.found


@pytest.mark.usefixtures("home")
def test_a_build_asks_only_for_the_programs_that_it_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", "/nowhere")
    require_build(PendingBuild(made=frozenset({"root"})))
    with pytest.raises(SsiError, match=r"not installed: gcc$"):
        require_build(PendingBuild(made=frozenset({"software"})))
    with pytest.raises(SsiError, match=r"not installed: gcc, make, patch, xz-utils$"):
        require_build(PendingBuild(made=frozenset({"patched"})))
    with pytest.raises(SsiError, match="not installed: gcc, make, flex"):
        require_build(PendingBuild(made=frozenset({"kernel"})))


@pytest.mark.parametrize("sign", ["no-such-program-anywhere", "/no/such/file*"])
def test_a_missing_package_is_reported(sign: str) -> None:
    package = NeededPackage("cowsay", sign, Need.BUILD, "to say moo")
    assert check_package(package, required=False).state is Fulfillment.OPTIONAL
    check = check_package(package, required=True)
    assert check.state is Fulfillment.MISSING
    assert "to say moo" in check.found
    assert check.remedy == "apt-get install cowsay, or dnf install cowsay"


def test_probes_give_the_reason() -> None:
    assert probes.try_command("true") is None
    assert probes.try_command("false") == "status 1"
    assert probes.try_command("sh", "-c", "kill -9 $$") == "killed: Killed"
    assert probes.try_command("sh", "-c", "echo one >&2; echo two >&2; exit 3") == "two"
    assert "no-such-program" in (probes.try_command("no-such-program") or "")
    assert probes.try_imports("json", "os") is None
    assert "no_such_module" in (probes.try_imports("no_such_module") or "")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Scripts for services whose packages bring only a unit."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from ssi.host.paths import IMAGE
from ssi.node.cluster.state.services import Service
from ssi.node.services.init.scripts import FUNCTIONS, find_services, update_scripts
from ssi.node.services.init.units import MARK, parse_unit, render_script

UNIT = """\
[Unit]
Description=A server
After=network.target postgresql.service
ConditionPathExists=!/etc/server/off
[Service]
User=www-data
Environment="PORT=80 80" PLAIN=x
EnvironmentFile=-/etc/default/server
RuntimeDirectory=server
ExecStartPre=+/bin/prepare "%t/a b"
ExecStartPre=-/bin/try
ExecStart=/bin/old
ExecStart=
ExecStart=/bin/server --port=${PORT} $OPTIONS \\
# --commented-out \\
    --cost=$$5 'it''s'
ExecReload=/bin/kill -HUP $MAINPID
"""


def test_a_unit_becomes_a_script() -> None:
    script = render_script("server", parse_unit(UNIT))
    for line in (
        "# Should-Start:      postgresql", "KIND=simple", "AS_USER=www-data",
        "    export 'PORT=80 80'", "    export PLAIN=x",
        "    read_environment -/etc/default/server", "    make_folder 755 /run/server",
        "    [ ! -e /etc/server/off ] || exit 0", "    /bin/prepare '/run/a b' || return",
        "    as_user /bin/try || true", "    as_user /bin/kill -HUP $MAINPID || return",
        '    as_user /bin/server "--port=${PORT}" $OPTIONS "--cost=\\$5" its || return',
        "    export RUNTIME_DIRECTORY=/run/server",
    ):  # fmt: skip
        assert line in script.split("\n"), line
    assert "/bin/old" not in script
    subprocess.run(["bash", "-n"], input=script, text=True, check=True)


@pytest.mark.parametrize("path", ["/a[  b", "/a!b"])
def test_the_path_of_a_condition_is_kept(path: str) -> None:
    unit = parse_unit(f"[Unit]\nConditionPathExists={path}\n[Service]\nExecStart=/bin/true\n")
    assert f"    [ -e '{path}' ] || exit 0\n" in render_script("x", unit)


def test_a_unit_that_starts_nothing_has_no_script() -> None:
    assert not render_script("x", parse_unit("[Unit]\nDescription=x\n[Service]\nType=oneshot\n"))


@pytest.fixture
def root(tmp_path: Path) -> Path:
    """A root in which a package has just enabled the service."""
    for directory in ("etc/init.d", "usr/lib/ssi", "usr/lib/systemd/system",
                   "etc/systemd/system/multi-user.target.wants"):  # fmt: skip
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / FUNCTIONS).write_bytes((IMAGE / "rootfs/debian/tree" / FUNCTIONS).read_bytes())
    (tmp_path / "usr/lib/systemd/system/server.service").write_text(UNIT)
    wanted = tmp_path / "etc/systemd/system/multi-user.target.wants/server.service"
    wanted.symlink_to("/usr/lib/systemd/system/server.service")
    return tmp_path


def test_an_enabled_unit_is_a_service_until_it_is_disabled(root: Path) -> None:
    update_scripts(root)
    assert find_services(root) == (Service("server", "2345"),)
    wanted = root / "etc/systemd/system/multi-user.target.wants/server.service"
    wanted.unlink()
    update_scripts(root)
    assert find_services(root) == ()
    assert (root / "etc/init.d/server").exists(), "it has to end the service yet"
    update_scripts(root)
    assert not (root / "etc/init.d/server").exists()


def test_a_unit_of_the_default_target_is_a_service(root: Path) -> None:
    top = root / "etc/systemd/system"
    (top / "multi-user.target.wants").rename(top / "default.target.wants")
    update_scripts(root)
    assert find_services(root) == (Service("server", "2345"),)


def test_a_drop_in_in_etc_hides_the_packages(root: Path) -> None:
    for top, text in ("etc", "User=mine"), ("usr/lib", "User=theirs\nUMask=0777"):
        (root / top / "systemd/system/server.service.d").mkdir()
        (root / top / "systemd/system/server.service.d/a.conf").write_text(f"[Service]\n{text}\n")
    update_scripts(root)
    script = (root / "etc/init.d/server").read_text()
    assert ("AS_USER=mine" in script, "UMASK" in script) == (True, False)


def test_an_older_script_of_a_dynamic_user_is_renewed_unless_edited(root: Path) -> None:
    (root / "etc/systemd/system/server.service").write_text(
        "[Service]\nDynamicUser=yes\nExecStart=/bin/id\n"
    )
    script, older = root / "etc/init.d/server", f"run() {{ as_user /bin/id; }}\n. /{FUNCTIONS}\n"
    script.write_text(f"{MARK}\n{older}")
    update_scripts(root)
    assert "AS_USER=server\n" in script.read_text()
    script.write_text(older)
    update_scripts(root)
    assert script.read_text() == older


def test_a_masked_unit_is_no_service(root: Path) -> None:
    (root / "etc/systemd/system/server.service").symlink_to("/dev/null")
    update_scripts(root)
    assert find_services(root) == ()


def test_a_script_of_the_package_or_a_person_stays(root: Path) -> None:
    script = root / "etc/init.d/server"
    script.write_text("#!/bin/sh\n")
    update_scripts(root)
    assert script.read_text() == "#!/bin/sh\n"
    assert find_services(root) == ()


def test_an_older_root_is_left_as_it_is(root: Path) -> None:
    (root / FUNCTIONS).unlink()
    update_scripts(root)
    assert not list((root / "etc/init.d").iterdir())


def test_a_unit_with_an_open_quote_is_skipped(root: Path, caplog: pytest.LogCaptureFixture) -> None:
    (root / "etc/systemd/system/server.service").write_text("[Service]\nExecStart=echo it's\n")
    update_scripts(root)
    assert find_services(root) == ()
    assert "server.service" in caplog.text

# SPDX-License-Identifier: GPL-2.0-or-later
"""Which file makes a unit, and which units a boot starts."""

from __future__ import annotations

from pathlib import Path

from ssi.node.services.units.catalog import Catalog

ETC, LIB = "etc/systemd/system", "usr/lib/systemd/system"


def make_root(root: Path, files: dict[str, str]) -> Catalog:
    """A text that begins with -> makes a link."""
    for name, text in files.items():
        path = root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if text.startswith("->"):
            path.symlink_to(root / text[2:])
        else:
            path.write_text(text)
            path.chmod(0o755)
    return Catalog(root)


def test_drop_ins_templates_aliases_and_masks(tmp_path: Path) -> None:
    catalog = make_root(
        tmp_path,
        {
            f"{LIB}/a@.service": "[Service]\r\nUser=%i\r\nNice=1\r\n",
            f"{LIB}/a@.service.d/x.conf": "[Service]\nNice=2\nUMask=77\n",
            f"{ETC}/a@.service.d/x.conf": "\ufeff[Service]\nNice=3\n",
            f"{ETC}/b@.service": f"->{LIB}/a@.service",
            f"{LIB}/c.service": "[Service]\n",
            f"{ETC}/c.service": "->/dev/null",
        },
    )
    unit = catalog.load("b@me.service")
    assert (unit.name, *map(unit.one, ("User", "Nice", "UMask"))) == ("a@me.service", "me", "3", "")
    assert catalog.load("c.service").is_masked


def test_a_unit_wins_over_a_script_unless_a_user_has_taken_the_script_over(tmp_path: Path) -> None:
    generated = ". /usr/lib/ssi/unit-functions\n"
    catalog = make_root(
        tmp_path,
        {
            **{f"{LIB}/{name}.service": "[Service]\n" for name in ("package", "made", "edited")},
            "etc/init.d/package": "#!/bin/sh\n",
            "etc/init.d/edited": generated,
            "etc/init.d/made": f"# Made by ssi of the unit made.service\n{generated}",
        },
    )
    scripts = [catalog.load(f"{name}.service").is_script for name in ("package", "made", "edited")]
    assert scripts == [False, False, True]


def test_a_boot_starts_what_is_enabled_and_what_that_pulls_in(tmp_path: Path) -> None:
    catalog = make_root(
        tmp_path,
        {
            f"{LIB}/a.service": "[Unit]\nWants=b.service network.target gone.service\n",
            **{f"{LIB}/{name}.service": "[Service]\n" for name in ("b", "off", "systemd-x")},
            **{f"{ETC}/default.target.wants/{name}.service": "x" for name in ("a", "systemd-x")},
            **{f"etc/init.d/{name}": "#!/bin/sh\n" for name in ("off", "old.sh")},
            **dict.fromkeys(
                ("etc/rc2.d/S01off", "etc/rc3.d/S01old.sh", "etc/rc2.d/K01old.sh"), "x"
            ),
        },
    )
    assert catalog.find_enabled() == {"a.service": "2345", "b.service": "2345", "old.service": "3"}


def test_a_reached_target_starts_what_it_wants_and_waits_for_it(tmp_path: Path) -> None:
    files = {
        f"{LIB}/tunnel.service": "[Service]\n",
        f"{LIB}/client.service": "[Unit]\nAfter=network-online.target\n",
        f"{ETC}/network-online.target.wants/tunnel.service": "x",
        f"{ETC}/network-online.target.wants/client.service": "x",
        f"{LIB}/rc-local.service": "[Service]\n",
        "etc/rc.local": "#!/bin/sh\n",
    }
    catalog = make_root(tmp_path, files)
    assert catalog.find_enabled().keys() == {"tunnel.service", "client.service", "rc-local.service"}
    assert catalog.find_links(catalog.load("client.service")).after == ("tunnel.service",)


def test_a_boot_starts_the_unit_that_names_the_conflict(tmp_path: Path) -> None:
    files = {f"{LIB}/a.service": "[Service]\n", f"{LIB}/b.service": "[Unit]\nConflicts=a.service\n"}
    files |= {f"{ETC}/multi-user.target.wants/{name}.service": "x" for name in "ab"}
    assert make_root(tmp_path, files).find_enabled().keys() == {"b.service"}

# SPDX-License-Identifier: GPL-2.0-or-later
"""The scripts in /etc/init.d, and the links by which update-rc.d enables them.

ssid creates the script and links for a service whose package brings only a unit of systemd.
"""

from __future__ import annotations

import logging
import os
import re
from pathlib import Path

from ssi.common.textfile import read_text
from ssi.node.cluster.state.inittab import is_service
from ssi.node.cluster.state.services import MAX_SERVICES, Service
from ssi.node.services.init.units import MARK, parse_unit, render_script

LEVELS = "2345"
LINK = "S50"
"""After the services that most others need: a package's own script declares its dependencies."""

FUNCTIONS = "usr/lib/ssi/unit-functions"
"""The functions that all generated scripts need; an older root lacks the file."""

logger = logging.getLogger(__name__)

UNITS = ("etc/systemd/system", "usr/lib/systemd/system")
WANTED = tuple(f"etc/systemd/system/{name}.target.wants" for name in ("multi-user", "default"))
"""Links that `deb-systemd-helper enable` and `systemctl enable` make."""

_START = re.compile(r"S(\d\d)(.+)")


def read_unit(root: Path, name: str) -> str:
    """Return the unit with its drop-ins; empty if the unit is missing or masked."""
    own = root / UNITS[0] / f"{name}.service"
    if own.is_symlink() and os.fspath(own.readlink()) == os.devnull:
        return ""
    found = [path for top in UNITS if (path := root / top / f"{name}.service").is_file()]
    # A drop-in in /etc hides a package's drop-in of the same name.
    added = {
        path.name: path
        for top in reversed(UNITS) for path in (root / top).glob(f"{name}.service.d/*.conf")
    }  # fmt: skip
    parts = [*found[:1], *(added[key] for key in sorted(added))]
    return "\n".join(map(read_text, parts)) if found else ""


def _find_enabled(root: Path) -> dict[str, str]:
    """Return the units that are enabled, by name."""
    enabled = {}
    for name in sorted(link.stem for top in WANTED for link in (root / top).glob("*.service")):
        if is_service(name) and "@" not in name and (text := read_unit(root, name)):
            enabled[name] = text
    return enabled


def list_known(root: Path) -> set[str]:
    """Return the names of all scripts and units, enabled or not."""
    units = {path.stem for top in UNITS for path in (root / top).glob("*.service")}
    return units | {path.name for path in root.glob("etc/init.d/*")}


def find_services(root: Path) -> tuple[Service, ...]:
    """Return the services that are enabled in `root`, in the order in which they start."""
    levels: dict[str, str] = {}
    orders: dict[str, str] = {}
    for level in LEVELS:
        directory = root / f"etc/rc{level}.d"
        for link in os.listdir(directory) if directory.is_dir() else ():
            if (found := _START.fullmatch(link)) and (root / "etc/init.d" / found[2]).exists():
                order, name = found.groups()
                levels[name] = levels.get(name, "") + level
                orders[name] = min(order, orders.get(name, order))
    names = sorted(levels, key=lambda name: (orders[name], name))
    for name in filter(lambda name: not is_service(name), names):
        logger.warning("service %r: its name is too long, or has other characters", name)
    return tuple(Service(name, levels[name]) for name in names if is_service(name))[:MAX_SERVICES]


def _is_ours(script: Path) -> bool:
    return MARK in read_text(script)


def _render(name: str, unit: str) -> str:
    try:
        return render_script(name, parse_unit(unit))
    except ValueError as error:
        logger.warning("init skips %s.service: %s", name, error)
        return ""


def update_scripts(root: Path) -> None:
    """Create missing scripts and links in `root`; remove the links of units no longer enabled.

    The script itself stays until the next call: init needs the script to stop the service.
    """
    if not (root / FUNCTIONS).exists():
        return
    enabled = _find_enabled(root)
    scripts = root / "etc/init.d"
    for name, unit in enabled.items():
        script = scripts / name
        if script.exists() and not _is_ours(script):
            continue
        if text := _render(name, unit):
            if not script.exists() or read_text(script) != text:
                fresh = scripts / f".{name}.new"
                fresh.write_text(text, encoding="utf-8", errors="surrogateescape")
                fresh.chmod(0o755)
                fresh.rename(script)
            _link(root, name)
    for script in scripts.iterdir():
        if script.name not in enabled and script.is_file() and _is_ours(script):
            links = [link for level in LEVELS for link in _find_links(root, level, script.name)]
            for path in links or [script]:
                path.unlink(missing_ok=True)


def _find_links(root: Path, level: str, name: str) -> list[Path]:
    return list((root / f"etc/rc{level}.d").glob(f"[SK][0-9][0-9]{name}"))


def _link(root: Path, name: str) -> None:
    for level in LEVELS:
        if not _find_links(root, level, name):
            directory = root / f"etc/rc{level}.d"
            directory.mkdir(exist_ok=True)
            (directory / f"{LINK}{name}").symlink_to(f"../init.d/{name}")

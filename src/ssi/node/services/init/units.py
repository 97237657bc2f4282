# SPDX-License-Identifier: GPL-2.0-or-later
"""Makes a script for /etc/init.d of a unit of systemd, for packages that bring no script.

The script implements the usual settings: user, environment, directories, commands before and after.
The script leaves out the settings that protect or restart the service. The code common to all
generated scripts is in usr/lib/ssi/unit-functions of the root.
"""

from __future__ import annotations

import hashlib
import re
import shlex
from collections.abc import Mapping, Sequence

MARK = "# Made by ssi of the unit"
"""Identifies a generated script."""

SPECIFIERS = {
    "%": "%", "t": "/run", "S": "/var/lib", "C": "/var/cache", "L": "/var/log", "E": "/etc",
    "T": "/tmp", "i": "", "I": "", "h": "/root", "u": "root",
}  # fmt: skip

DIRECTORIES = {
    "RuntimeDirectory": "/run", "StateDirectory": "/var/lib", "CacheDirectory": "/var/cache",
    "LogsDirectory": "/var/log", "ConfigurationDirectory": "/etc",
}  # fmt: skip

HEADER = """\
#!/bin/bash
### BEGIN INIT INFO
# Provides:          {name}
# Required-Start:    $remote_fs $syslog $network
# Required-Stop:     $remote_fs $syslog $network
# Should-Start:      {after}
# Should-Stop:       {after}
# Default-Start:     2 3 4 5
# Default-Stop:      0 1 6
# Short-Description: {description}
### END INIT INFO
{mark} {name}.service, for want of a script. Without this line it stays as you make it.
"""

Unit = Mapping[str, Sequence[str]]
"""The values of each key, as SECTION.KEY."""


def parse_unit(text: str) -> Unit:
    """Return a unit's settings, drop-ins included."""
    values: dict[str, list[str]] = {}
    section = ""
    # A comment may stand between continued lines, and is not continued itself.
    joined = re.sub(r"\\\n\s*", " ", re.sub(r"(?m)^[ \t]*[#;].*\n?", "", text))
    for line in map(str.strip, joined.split("\n")):
        if line.startswith("["):
            section = line.strip("[]")
        elif "=" in line:
            key, _, value = line.partition("=")
            assigned = values.setdefault(f"{section}.{key.strip()}", [])
            if value.strip():
                assigned.append(value.strip())
            else:
                assigned.clear()  # an empty value resets the earlier values
    return values


class _Writer:
    def __init__(self, name: str, unit: Unit) -> None:
        self._unit = unit
        self._specifiers = {**SPECIFIERS, "n": f"{name}.service", "N": name, "p": name}

    def all(self, key: str, section: str = "Service") -> list[str]:
        values = self._unit.get(f"{section}.{key}", ())
        return [
            re.sub("%(.)", lambda found: self._specifiers.get(found[1], found[0]), value)
            for value in values
        ]

    def one(self, key: str, default: str = "") -> str:
        return [default, *self.all(key)][-1]

    def commands(self, key: str) -> list[str]:
        """Return the lines of a shell for the commands of `key`."""
        return [_render_command(value) for value in self.all(key)]

    @property
    def is_dynamic(self) -> bool:
        """Whether the service is to get an account of its own."""
        return self.one("DynamicUser", "no").lower() not in {"0", "no", "n", "false", "f", "off"}


def name_account(name: str, unit: Unit) -> str:
    """Return the account of a unit with DynamicUser=; "" for another unit."""
    writer = _Writer(name, unit)
    return writer.one("User", _name_user(name)) if writer.is_dynamic else ""


def name_daemon(unit: Unit) -> str:
    """Return the name of a unit's main process if its children outlive the service, else ""."""
    writer = _Writer("", unit)
    if writer.one("KillMode") not in {"process", "none"}:
        return ""
    words = writer.one("ExecStart").lstrip("-@:+!").split()
    return words[0].rpartition("/")[2] if words else ""


def _render_word(word: str) -> str:
    """Return a word of a command for the shell; systemd replaces variables in it, and no more."""
    if re.fullmatch(r"\$\w+", word):
        return word  # split into several words, as by systemd
    if not re.search(r"\$\$|\$\{\w+\}", word):
        return shlex.quote(word)
    # ${NAME} is left to the shell; $$ is one dollar sign.
    text = re.sub(r'(\$\{\w+\})|\$\$|[\\"$`]', lambda found: found[1] or "\\" + found[0][0], word)
    return f'"{text}"'


def _render_command(value: str) -> str:
    path = value.lstrip("-@:+!")
    flags = value[: len(value) - len(path)]
    words = shlex.split(path)
    if "@" in flags:
        del words[1:2]  # the argv[0] that the program is to see
    run = "" if {"+", "!"} & set(flags) else "as_user "
    return run + " ".join(map(_render_word, words)) + (" || true" if "-" in flags else " || return")


def _render_function(name: str, lines: Sequence[str]) -> str:
    return f"{name}() {{\n" + "".join(f"    {line}\n" for line in lines) + "}\n" if lines else ""


def render_script(name: str, unit: Unit) -> str:
    """Return the script for /etc/init.d; empty if the unit starts nothing."""
    writer = _Writer(name, unit)
    start = writer.commands("ExecStart")
    if not start:
        return ""
    after = [
        word.removesuffix(".service")
        for line in writer.all("After", "Unit")
        for word in line.split() if word.endswith(".service")
    ]  # fmt: skip
    description = " ".join(writer.all("Description", "Unit")[-1:]) or name
    kind = writer.one("Type", "simple")
    settings = {
        "NAME": name, "KIND": kind if kind in {"forking", "oneshot"} else "simple",
        "PIDFILE": (kind == "forking" and writer.one("PIDFile")) or f"/run/rc.{name}.pid",
        "DIRECTORY": writer.one("WorkingDirectory", "/"),
        "AS_USER": name_account(name, unit) or writer.one("User"),
        "AS_GROUP": writer.one("Group"), "DYNAMIC": "yes" if writer.is_dynamic else "",
        "UMASK": writer.one("UMask"),
        "CAPABILITIES": " ".join(writer.all("AmbientCapabilities")).lower(),
        "FILES": writer.one("LimitNOFILE").partition(":")[0],
        "STOP_SIGNAL": writer.one("KillSignal", "TERM").removeprefix("SIG"),
    }  # fmt: skip
    prepare = [_render_condition(value) for value in writer.all("ConditionPathExists", "Unit")]
    environment = []
    for key, top in DIRECTORIES.items():
        mode = shlex.quote(writer.one(f"{key}Mode", "755"))
        paths = [f"{top}/{word}" for value in writer.all(key) for word in value.split()]
        prepare += [f"make_folder {mode} {shlex.quote(path)}" for path in paths]
        if paths:
            variable = f"{key.removesuffix('Directory').upper()}_DIRECTORY={':'.join(paths)}"
            environment.append(f"export {shlex.quote(variable)}")
    environment += [
        f"export {shlex.quote(word)}"
        for value in writer.all("Environment") for word in shlex.split(value)
    ]  # fmt: skip
    environment += [
        f"read_environment {shlex.quote(value)}" for value in writer.all("EnvironmentFile")
    ]
    return "".join((
        HEADER.format(
            name=name, after=" ".join(after), description=description, mark=MARK
        ),
        *(f"{key}={shlex.quote(value)}\n" for key, value in settings.items() if value),
        _render_function("environment", environment),
        _render_function("before", prepare + writer.commands("ExecStartPre")),
        _render_function("run", start),
        _render_function("after", writer.commands("ExecStartPost")),
        _render_function("reload", writer.commands("ExecReload")),
        _render_function("end", writer.commands("ExecStop")),
        ". /usr/lib/ssi/unit-functions\n",
    ))  # fmt: skip


def _name_user(service: str) -> str:
    """Return the name of the account for a unit with DynamicUser= and without User=."""
    if re.fullmatch(r"[a-z][a-z0-9_-]{0,30}", service) and service != "root":
        return service
    return f"_du{hashlib.sha256(service.encode()).hexdigest()[:16]}"


def _render_condition(value: str) -> str:
    path = value.lstrip("|!")
    test = "! -e" if "!" in value.removesuffix(path) else "-e"
    return f"[ {test} {shlex.quote(path)} ] || exit 0"

# SPDX-License-Identifier: GPL-2.0-or-later
"""Converts the arguments of Cluster, and of the mark `ssi`, to the settings of a start."""

from __future__ import annotations

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ssi.common.errors import UsageError
from ssi.host.cluster.kinds import choose_kind
from ssi.host.project import NAME, Overrides, read_project
from ssi.host.projectkeys import KEYS, check_table, suggest_key

DATA = "1G"
OF_PYTHON = "file", "wait", "options", "replay", "seed"
"""The arguments that are not keys of ssi.toml."""


def _to_toml(value: object) -> Any:  # noqa: ANN401
    """Return a value with the types that ssi.toml would give it."""
    if isinstance(value, Mapping):
        return {key: _to_toml(one) for key, one in value.items() if one is not None}
    if isinstance(value, list | tuple):
        return [*map(_to_toml, value)]
    return os.fspath(value) if isinstance(value, os.PathLike) else value


def check_arguments(arguments: Mapping[str, object]) -> dict[str, Any]:
    """Return the arguments that are keys of ssi.toml; raises TypeError for a mistake."""
    __tracebackhide__ = True
    if unknown := arguments.keys() - {*KEYS, *OF_PYTHON}:
        hint = suggest_key(min(unknown), [*KEYS, *OF_PYTHON])
        raise TypeError(f"unknown argument {min(unknown)!r}; {hint}")
    table: dict[str, Any] = _to_toml({key: arguments[key] for key in KEYS if key in arguments})
    try:
        check_table(table)
    except UsageError as error:
        raise TypeError("; ".join(filter(None, (str(error), error.hint)))) from None
    return table


def resolve_paths(table: Mapping[str, Any], base: Path, *, of_role: bool = False) -> dict[str, Any]:
    """Return valid settings in which the paths are absolute. A cluster's volumes stay relative."""

    def resolve(path: object) -> str:
        return os.fspath(base / Path(str(path)).expanduser()) if path else ""

    resolved = dict(table)
    for key, value in table.items():
        if key in {"root", "setup"}:
            resolved[key] = resolve(value)
        elif key == "inputs" or (key == "volumes" and of_role):
            resolved[key] = [*map(resolve, value)]
        elif key == "roles":
            resolved[key] = {name: resolve_paths(value[name], base, of_role=True) for name in value}
    return resolved


def make_overrides(
    arguments: Mapping[str, object], volumes: list[str], caller: Path
) -> Overrides | None:
    """Return the settings for those arguments of Cluster that are not options of the start."""
    __tracebackhide__ = True
    table = resolve_paths(check_arguments(arguments), caller.absolute().parent)
    if volumes and table.keys() & {"setup", "roles"}:  # the test's own script needs its volumes
        table["volumes"] = [os.fspath(Path(one).expanduser().absolute()) for one in volumes]
    return Overrides(caller, table) if table else None


def choose_data(
    file: str | os.PathLike[str] | None, overrides: Overrides | None, *, separate: bool | None
) -> str | None:
    """Return the size of the data disks, unless the project or the kind of cluster gives one."""
    project = Path(file or NAME)
    given = read_project(project if project.exists() else None, overrides).options
    kind = choose_kind(separate=given.get("separate") if separate is None else separate)
    return None if "data" in given or kind.choose_data(None) else DATA

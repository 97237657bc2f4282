# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads ssi.toml, which describes the cluster that a project's tests and experiments need."""

from __future__ import annotations

import hashlib
import re
import tomllib
from pathlib import Path
from typing import Any

from ssi.common.errors import SsiError, UsageError
from ssi.common.nodes import MAX_NODE
from ssi.common.sizes import parse_number
from ssi.common.textfile import decode_text
from ssi.common.wire import Value
from ssi.host.config import parse_data, parse_root_size, parse_setting
from ssi.host.net.published import parse_published
from ssi.host.nodes.choice import parse_choice
from ssi.host.volume import parse_volume

NAME = "ssi.toml"
SINGLE = "nodes", "memory", "swap", "cpus", "data", "setup", "root", "size", "driver", "accel"
LISTS = "packages", "inputs", "volumes", "ports"
FLAGS = ("separate",)
KEYS = *SINGLE, *LISTS, *FLAGS
MAX_TEXT_MIB = 32
SMALL_INPUT = 1 << 20


class Project(Value):
    """The settings in one ssi.toml."""

    file: Path
    options: dict[str, Any]
    """The options of `ssi start`, by their names in its parser."""
    packages: tuple[str, ...]
    setup: str
    """The text of the set-up script."""
    digest: str
    """A digest of all inputs of the prepared root image; empty if none needs to be prepared."""
    root: Path | None
    """A root image, or anything that `ssi build root --from` accepts."""
    size_mib: int


def _check_shapes(table: dict[str, Any]) -> None:
    for key, value in table.items():
        if key not in KEYS:
            raise UsageError(f"unknown key {key!r}", hint=f"the valid keys are {', '.join(KEYS)}")
        if key in FLAGS:
            if not isinstance(value, bool):
                raise UsageError(f"{key} must be true or false")
            continue
        items = value if isinstance(value, list) else [value]
        is_plain = all(type(item) in {str, int} and "\0" not in str(item) for item in items)
        if not is_plain or (key in LISTS) != isinstance(value, list):
            shape = 'a list, such as ["a", "b"]' if key in LISTS else "a string or a whole number"
            raise UsageError(f"{key} must be {shape}")


def _read_limited(path: Path) -> str:
    with path.open("rb") as file:
        data = file.read((MAX_TEXT_MIB << 20) + 1)
    if len(data) > MAX_TEXT_MIB << 20:
        raise UsageError(f"{path.name} is larger than {MAX_TEXT_MIB} MiB")
    return decode_text(data)


def _describe_input(path: Path) -> bytes | str:
    """Return a file's digest, or a small file's contents, as in existing clusters' digests."""
    if path.stat().st_size <= SMALL_INPUT:
        return path.read_bytes()
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _parse(file: Path) -> Project:
    table, base = tomllib.loads(_read_limited(file)), file.parent
    _check_shapes(table)
    single = {key: str(table[key]) for key in SINGLE if key in table}
    packages, inputs, volumes, ports = ([*map(str, table.get(key, ()))] for key in LISTS)
    parse_number(single.get("nodes", "1"), "nodes", 1, MAX_NODE)
    parse_data(single.get("data"))
    for key in "memory", "swap", "cpus":
        parse_setting(key.upper(), single.get(key), key)
    parse_choice(single.get("driver"), single.get("accel"))
    for port in ports:
        parse_published(port)
    for package in packages:
        if not re.fullmatch(r"[a-z0-9][\w.+:=~/-]*", package, re.ASCII):
            raise UsageError(f"{package!r} is not a valid package name")
    setup = _read_limited(base / single.pop("setup")) if "setup" in single else ""
    if "size" in single and "root" not in single:
        raise UsageError("the key size can be used only together with the key root")
    root = base / Path(single.pop("root")).expanduser() if "root" in single else None
    size_mib = parse_root_size(single.pop("size", None), "size")
    mounted = [parse_volume(text, base) for text in volumes]
    shaping = sorted(packages), setup, [_describe_input(base / name) for name in inputs]
    # The script may read the volumes.
    digest = hashlib.sha256(ascii((shaping, setup and [*map(str, mounted)])).encode()).hexdigest()
    flags = {key: table[key] for key in FLAGS if key in table}
    options = {**single, **flags, "publish": ports, "volume": [*map(str, mounted)]}
    return Project(
        file, options, tuple(packages), setup, digest if packages or setup else "", root, size_mib
    )


def read_project(file: Path) -> Project:
    """Return the settings in `file`, or raise an SsiError that includes its name."""
    try:
        return _parse(file.absolute().parent.resolve() / file.name)
    except OSError as error:
        raise SsiError(f"{file}: {error.filename} cannot be read: {error.strerror}") from error
    except (tomllib.TOMLDecodeError, UsageError) as error:
        raise UsageError(f"{file}: {error}", hint=getattr(error, "hint", None)) from error

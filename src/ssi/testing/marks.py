# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the settings of a pytest test: its nearest ssi.toml, and its marks `ssi`."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ssi.testing.arguments import check_list


def find_file(item: pytest.Item) -> Path | None:
    """Return the nearest ssi.toml above a test, but none above the project's root directory.

    Without a configuration file, pytest's root directory depends on the working directory. The
    search then continues for as long as the directories have the same owner as the test.
    """
    top, owner = item.config.rootpath, item.path.stat().st_uid
    for directory in item.path.parents:
        is_own = not item.config.inipath and directory.stat().st_uid == owner
        if not (directory.is_relative_to(top) or is_own):
            break
        file = directory / "ssi.toml"
        if file.exists() and (directory.is_relative_to(top) or file.stat().st_uid == owner):
            return file
    return None


def _list_sources(node: Any) -> Iterator[list[Any]]:  # noqa: ANN401 - any node of pytest
    """Yield the lists from which pytest has taken a node's marks, the nearest first."""
    if hasattr(node, "callspec"):
        yield node.callspec.marks
    if isinstance(node, pytest.Class):
        for one in node.obj.__mro__:
            marks = vars(one).get("pytestmark", [])
            yield marks if isinstance(marks, list) else [marks]
    yield node.own_markers


def _list_marks(item: pytest.Item) -> Iterator[tuple[Any, pytest.Mark]]:
    """Yield the marks `ssi` with their nodes, the nearest first. A mark may occur twice."""
    for node in reversed(item.listchain()):
        for marks in _list_sources(node):
            plain = (getattr(one, "mark", one) for one in marks)
            yield from ((node, mark) for mark in plain if mark.name == "ssi")


def _locate(node: Any) -> str:  # noqa: ANN401 - any node of pytest
    line = node.reportinfo()[1] if isinstance(node, pytest.Class | pytest.Item) else None
    return f"{node.path}:{line + 1}" if line is not None else str(node.path)


def read_options(item: pytest.Item) -> dict[str, Any]:
    """Return the arguments of a test's Cluster; raises TypeError with the place of a mistake."""
    from ssi.testing.settings import check_arguments, resolve_paths  # noqa: PLC0415 - slow to load

    options: dict[str, Any] = {"file": find_file(item)}
    if "ssi_cluster" in getattr(item, "fixturenames", ()) and item.config.option.ssi_replay:
        options["replay"] = True
    for node, mark in reversed([*_list_marks(item)]):
        try:
            if len(mark.args) > 1 or (mark.args and "nodes" in mark.kwargs):
                raise TypeError("only the number of nodes can be given without a name")
            given = dict(zip(["nodes"], mark.args, strict=False)) | dict(mark.kwargs)
            given |= {
                key: check_list(key, given[key]) for key in given.keys() & {"volumes", "ports"}
            }
            given |= resolve_paths(check_arguments(given), item.path.parent)
        except TypeError as error:
            raise TypeError(f"{_locate(node)}: mark ssi: {error}") from None
        if given.get("roles"):
            options.pop("nodes", None)
        options |= given
    return options

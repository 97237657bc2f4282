# SPDX-License-Identifier: GPL-2.0-or-later
"""The standard streams of a command."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import termios
from pathlib import Path

import pytest

from ssi.common.hostmessages import ConsoleSize
from ssi.node.userland.stdio import make_pipes, make_terminal, resize_console


def test_a_terminal_takes_a_new_size() -> None:
    with contextlib.closing(make_terminal(24, 80)) as streams:
        streams.close_theirs()
        streams.resize(50, 132)
        assert termios.tcgetwinsize(streams.terminal) == (50, 132)


def test_pipes_ignore_a_size() -> None:
    with contextlib.closing(make_pipes()) as streams:
        streams.close_theirs()
        streams.resize(50, 132)


def test_a_terminal_may_refuse_a_size() -> None:
    with contextlib.closing(make_pipes()) as streams:
        dataclasses.replace(streams, terminal=streams.theirs[0]).resize(50, 132)
        streams.close_theirs()


@pytest.mark.parametrize("name", ["missing", "no-terminal"])
def test_the_console_may_refuse_a_size(name: str, tmp_path: Path) -> None:
    (tmp_path / "no-terminal").touch()
    resize_console(os.path.relpath(tmp_path / name, "/dev"), ConsoleSize(50, 132))

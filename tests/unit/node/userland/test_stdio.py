# SPDX-License-Identifier: GPL-2.0-or-later
"""The standard streams of a command."""

from __future__ import annotations

import contextlib
import dataclasses
import termios

from ssi.node.userland.stdio import make_pipes, make_terminal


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

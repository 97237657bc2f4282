# SPDX-License-Identifier: GPL-2.0-or-later
"""The words of `ssi fault`."""

import functools

import pytest

from ssi.common.errors import UsageError
from ssi.host.cluster.faults import Injected


def render(text):
    commands = map(str.split, text.split(";"))
    return [*functools.reduce(Injected.after, commands, Injected()).render()]


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("cut 2 1", ["test network: 2→1: drop 100%"]),
        ("skew node2 -2m; pause 2", ["node2: paused", "node2: clock -120s"]),
        ("disk 1 fail; disk 1 slow 1.5s", ["node1: disk slow 1500ms"]),
        ("pause 1; resume 1; skew 1 5; skew 1 0; disk 1 fail; disk 1 ok", []),
        ("partition 1; pause 3; heal", []),
    ],
)
def test_commands_add_up(text, lines):
    assert render(text) == lines


@pytest.mark.parametrize(
    "text", ["", "cut 1 1", "cut all", "pause 0", "skew 1 nan", "skew 1 99999d", "disk 1 slow 5us"]
)
def test_wrong_words_are_refused(text):
    with pytest.raises(UsageError):
        render(text)

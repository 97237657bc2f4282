# SPDX-License-Identifier: GPL-2.0-or-later
"""The words of `ssi fault`."""

import functools

import pytest

from ssi.common import wire
from ssi.common.errors import SsiError, UsageError
from ssi.host.cluster.faults import Injected, parse_fault
from ssi.host.cluster.requests import Fault


def render(text):
    sent = Fault([parse_fault(command.split()) for command in text.split(";")])
    received = wire.load(Fault, wire.decode(wire.encode(sent)))
    return [*functools.reduce(Injected.after, received.changes, Injected()).render()]


@pytest.mark.parametrize(
    ("text", "lines"),
    [
        ("drop all 5; delay all 9", ["test network: all: drop 5%, delay 9ms"]),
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


@pytest.mark.parametrize(
    "change",
    [
        ["heal"],
        {"is": "flood"},
        {"is": "partition", "groups": [[1], [1, 2]]},
        {"is": "cut", "pair": [0, 0]},
        {"is": "cut", "pair": [1, 1]},
        {"is": "drop", "pair": [0, 1], "drop_ppm": 1},
        {"is": "delay", "pair": [2, 2], "delay_us": 1, "jitter_us": 0},
        {"is": "skew", "node": 1, "skew_s": 1e12},
        {"is": "disk", "node": 1, "delay_ms": 60_001},
    ],
)
def test_wrong_changes_are_refused(change):
    with pytest.raises(SsiError):
        wire.load(Fault, {"changes": [change]})

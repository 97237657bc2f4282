# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi publish`: which of its words is the cluster."""

from __future__ import annotations

import contextlib

import pytest

from ssi.cli.main import main
from ssi.host.cluster.requests import Publish
from support.scripted import Scripted


@pytest.mark.parametrize(
    ("words", "ports"),
    [
        (["8080:80"], ["8080:80"]),
        (["10001", "8080:80", "53/udp"], ["8080:80", "53/udp"]),
        (["10080"], ["10080"]),
        (["-c", "10001", "10080", "10081"], ["10080", "10081"]),
        (["20000", "20001"], ["20000", "20001"]),
    ],
)
def test_tells_clusters_from_ports(words: list[str], ports: list[str], scripted: Scripted) -> None:
    scripted.answer("publish", published=[])
    with Scripted(10002) if "10001" in words else contextlib.nullcontext():
        assert main(["publish", *words]) == 0
    assert [*map(Publish.match, scripted.requests)] == [Publish(ports, remove=False)]


@pytest.mark.parametrize("word", ["x", "80@1", "80@cluster", "0", "80:80:80"])
def test_invalid_ports_are_refused(word: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["publish", word]) == 2
    assert repr(word) in capsys.readouterr().err

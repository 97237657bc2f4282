# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi publish`: which of its words is the cluster."""

from __future__ import annotations

from typing import Any

import pytest

from ssi.cli import publish
from ssi.cli.main import main
from ssi.host.cluster.requests import Publish


@pytest.mark.parametrize(
    ("words", "cluster", "ports"),
    [
        (["8080:80"], None, ["8080:80"]),
        (["10002", "8080:80", "53/udp"], 10002, ["8080:80", "53/udp"]),
        (["10080"], None, ["10080"]),
        (["-c", "10002", "10080", "10081"], 10002, ["10080", "10081"]),
        (["20000", "20001"], None, ["20000", "20001"]),
    ],
)
def test_tells_clusters_from_ports(
    words: list[str], cluster: int | None, ports: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    asked: list[tuple[Any, ...]] = []
    monkeypatch.setattr(publish, "choose_running", lambda number: number)
    monkeypatch.setattr(publish, "ask", lambda *what: asked.append(what))
    assert main(["publish", *words]) == 0
    assert asked == [(cluster, Publish(ports, remove=False))]


@pytest.mark.parametrize("word", ["x", "80@1", "80@cluster", "0", "80:80:80"])
def test_invalid_ports_are_refused(word: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["publish", word]) == 2
    assert repr(word) in capsys.readouterr().err

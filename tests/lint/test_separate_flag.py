# SPDX-License-Identifier: GPL-2.0-or-later
"""Few modules know which kind of cluster runs. All others ask for the behaviour that they need."""

from __future__ import annotations

import ast

import pytest

from ssi.host.paths import TOP

SOURCE = TOP / "src" / "ssi"

FLAGS = {"separate", "is_separate", "IS_STANDALONE", "SINGLE_IMAGE", "STANDALONE"}

READERS = {
    "host/cluster/kinds.py": "chooses the kind",
    "host/cluster/client/options.py": "chooses the kind for the options",
    "host/cluster/client/settings.py": "completes the option from ssi.toml or the last start",
    "host/cluster/client/starting.py": "stores the option in the spec",
    "host/cluster/spec.py": "stores the option in cluster.json",
    "host/cluster/supervisor/control.py": "sends the flag to clients",
    "host/cluster/answers.py": "chooses the kind for a status",
    "monitor/access.py": "receives the flag",
    "monitor/listing.py": "shows the kind",
    "testing/cluster.py": "parses the argument, and shows the kind",
    "testing/settings.py": "chooses the kind for the arguments",
    "node/main.py": "chooses the daemon",
    "node/userland/rootfs.py": "chooses the root file system",
}


def list_reads(text: str) -> list[int]:
    """Return the lines that read the flag, or name a kind."""
    return [
        node.lineno
        for node in ast.walk(ast.parse(text))
        if isinstance(node, ast.Name | ast.Attribute)
        and isinstance(node.ctx, ast.Load)
        and (node.id if isinstance(node, ast.Name) else node.attr) in FLAGS
    ]


def test_only_the_listed_modules_read_the_flag() -> None:
    readers = {path for path in SOURCE.rglob("*.py") if list_reads(path.read_text())}
    found = {str(path.relative_to(SOURCE)) for path in readers}
    assert found == READERS.keys(), "ask ClusterKind, Rules, Root or ROOT_FS for the behaviour"


@pytest.mark.parametrize(
    "text",
    ["spec.separate", "cluster.is_separate", "not IS_STANDALONE", "kind is kinds.STANDALONE"],
)
def test_a_read_is_seen(text: str) -> None:
    assert list_reads(text)

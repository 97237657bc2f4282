# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster keeps the directories of its start."""

import json

from ssi.testing.cluster import Cluster

SSI = """#!/bin/sh
printf '{"state": "%s", "cache": "%s"}' \
    "${XDG_STATE_HOME:-$HOME/.local/state}" "${XDG_CACHE_HOME:-$HOME/.cache}"
"""


class Started(Cluster):
    def _start(self):
        return 1, []


def test_a_test_may_change_its_home(tmp_path, monkeypatch):
    (script := tmp_path / "bin/ssi").parent.mkdir()
    script.write_text(SSI)
    script.chmod(0o755)
    monkeypatch.setattr("ssi.testing.cluster.TOP", tmp_path)
    for name in "XDG_STATE_HOME", "XDG_CACHE_HOME":
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "before"))
    cluster = Started()
    monkeypatch.setenv("HOME", str(home := tmp_path / "start"))
    with cluster:
        monkeypatch.setenv("HOME", str(tmp_path / "after"))
        control, seen = cluster.control, json.loads(cluster.command("ls"))
    assert control == home / ".local/state/ssi/1/run/control"
    assert (seen["state"], seen["cache"]) == (f"{home}/.local/state", f"{home}/.cache")

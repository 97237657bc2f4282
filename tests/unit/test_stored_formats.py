# SPDX-License-Identifier: GPL-2.0-or-later
"""This version reads the files in format1/, which the functions of commit fa0d57a wrote.

`wire` stores a dataclass by the names of its fields, and gives a missing field its default. So a
renamed field would lose its value without an error. The samples set each field to another value
than its default. Never edit a sample: migrate its format.
"""

from __future__ import annotations

import asyncio
import io
import json
from pathlib import Path

import pytest

from ssi.common import wire
from ssi.common.machine import ClusterConfig, Machine
from ssi.host.cluster.spec import ClusterSpec
from ssi.host.config import read_config
from ssi.node.migration.checkpoint.saved import Source, receive_head
from ssi.node.services.keepalive.record import parse_record, render_record
from ssi.node.services.leveller.setting import Setting, parse_setting
from ssi.provision.table import MachineRow, read_rows

SAMPLES = Path(__file__).parent / "format1"


def list_values(value, path=""):
    """Yield the path and the value of each leaf of a JSON document."""
    if isinstance(value, dict | list):
        for key, one in value.items() if isinstance(value, dict) else enumerate(value):
            yield from list_values(one, f"{path}/{key}")
    else:
        yield path, value


def check_kept(stored, written):
    """A later version may add fields, but keeps each stored value."""
    assert not set(list_values(json.loads(stored))) - set(list_values(json.loads(written)))


def test_cluster_json():
    stored = (SAMPLES / "cluster.json").read_text()
    check_kept(stored, ClusterSpec.from_json(stored).to_json())


def test_checkpoint_header():
    stored = (SAMPLES / "checkpoint-head").read_bytes()
    file = io.BytesIO(stored)

    async def read():
        return file.read()

    saved = asyncio.run(receive_head(Source(read), key=bytes(32)))
    check_kept(stored.splitlines()[1], wire.encode(saved))


def test_keepalive_record():
    stored = (SAMPLES / "keepalive.data").read_bytes()
    check_kept(stored, wire.encode(render_record(parse_record(stored))))


@pytest.mark.parametrize(("name", "kind"), [("charter", ClusterConfig), ("machine", Machine)])
def test_machine_files(name, kind):
    stored = (SAMPLES / name).read_bytes()
    check_kept(stored, wire.encode(wire.load(kind, wire.decode(stored))))


def test_clustertab():
    assert read_rows(SAMPLES / "clustertab") == {
        1: MachineRow(1, "192.0.2.1", "52:54:00:00:00:01", "/dev/vda"),
        2: MachineRow(2, "192.0.2.2", "52:54:00:00:00:02"),
    }


def test_ssiuml_conf(monkeypatch):
    """A person writes this file. Commit 75db9b1 reads these values from it."""
    monkeypatch.setenv("HOME", "/home/anna")
    config = read_config(SAMPLES / "ssiuml.conf")
    assert (config.kernel, config.ramdisk, config.root, len(config.notes)) == (
        Path("/home/anna/linux/linux"),
        Path("/srv/my images/initrd.img"),
        SAMPLES / "images/root.img",
        2,
    )


def test_leveller_setting():
    setting = Setting(parse_setting((SAMPLES / "loadlevel").read_text()))
    assert (setting.takes_everything, setting.includes(2), setting.includes(3)) == (
        True,
        True,
        False,
    )

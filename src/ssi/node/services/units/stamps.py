# SPDX-License-Identifier: GPL-2.0-or-later
"""Stores timers' stamps and units' records on the root file system, for the unit's next node.

The functions run in a thread of `in_userland`.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import TypeVar

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.userland.rootfs import ROOT_FS

R = TypeVar("R", bound=wire.Record)

STAMPS = Path("/var/lib/systemd/timers")
"""As with systemd, a file's time says when its timer elapsed last, or first started."""
RECORDS = ROOT_FS.unit_records


def read_stamp(name: str) -> float:
    """Return the time of a timer's stamp, or 0. A future time, which would delay it, is capped."""
    stamp = STAMPS / f"stamp-{name}"
    return min(stamp.stat().st_mtime, time.time()) if stamp.exists() else 0


def write_stamp(name: str, moment: float) -> None:
    """Set the time of a timer's stamp, on the disk."""
    STAMPS.mkdir(parents=True, exist_ok=True)
    with (STAMPS / f"stamp-{name}").open("w") as file:
        os.utime(file.fileno(), (moment, moment))
        ROOT_FS.hand_on_file(file.fileno())


def read_record(name: str, kind: type[R]) -> R:
    """Return what the unit's last node has left, or else an empty record."""
    try:
        return wire.load(kind, wire.decode((RECORDS / name).read_bytes()))
    except (FileNotFoundError, ProtocolError):
        return kind()


def write_record(name: str, record: wire.Record) -> None:
    """Save a record for the unit's next node. GFS2's journal makes a small write atomic."""
    RECORDS.mkdir(parents=True, exist_ok=True)
    with os.fdopen(os.open(RECORDS / name, os.O_WRONLY | os.O_CREAT, 0o644), "wb", 0) as file:
        file.write(wire.encode(record).rjust(os.fstat(file.fileno()).st_size))
        ROOT_FS.hand_on_file(file.fileno())

# SPDX-License-Identifier: GPL-2.0-or-later
"""Workloads on data that all nodes share: files, locks, mapped memory, System V memory."""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import mmap
import os
import sqlite3
import struct
import time

from soak.node.places import SHARED
from soak.node.worker import Worker, Wrong, call, expect

KEY = 0x50AC00
IPC_CREAT, IPC_NOWAIT, SEM_UNDO = 0o1000, 0o4000, 0x1000
HOLD_S = 0.02
"""The time between reading and writing a counter, in which a broken lock would show."""


def append_line(name: str, line: str, *, sync: bool = True) -> None:
    with (SHARED / name).open("ab", buffering=0) as file:
        file.write(f"{line}\n".encode())
        if sync:
            os.fsync(file.fileno())


def append(worker: Worker) -> list[str]:
    worker.step("append and fsync")
    append_line("append", word := worker.word())
    return [word]


def count_in_file(worker: Worker) -> list[int]:
    """Increment a counter on disk under the lock that the workload is named after."""
    worker.step("lock, increment and fsync")
    with (SHARED / worker.workload).open("r+b", buffering=0) as file:
        getattr(fcntl, worker.workload)(file, fcntl.LOCK_EX)
        value = int.from_bytes(file.read(8)) + 1
        time.sleep(HOLD_S)
        os.pwrite(file.fileno(), value.to_bytes(8), 0)
        os.fsync(file.fileno())
    return [value]


def count_rows(worker: Worker) -> list[int]:
    """Add a row in a transaction that lasts long enough for its locks to change their place."""
    worker.step("check a database and insert")
    opened = sqlite3.connect(SHARED / "sqlite", timeout=3600, isolation_level=None)
    with contextlib.closing(opened) as database:
        database.execute("BEGIN IMMEDIATE")
        database.execute("CREATE TABLE IF NOT EXISTS rows (value PRIMARY KEY)")
        expect(database.execute("PRAGMA integrity_check").fetchall(), [("ok",)], Wrong)
        [(value,)] = database.execute("SELECT count(*) + 1 FROM rows")
        database.execute("INSERT INTO rows VALUES (?)", (value,))
        time.sleep(worker.random.uniform(0, 2))
        database.execute("COMMIT")
    return [value]


def count_in_mapping(worker: Worker) -> list[int]:
    worker.step("increment in /dev/shm")
    with os.fdopen(os.open("/dev/shm/soak", os.O_RDWR | os.O_CREAT, 0o600), "r+b") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        file.truncate(mmap.PAGESIZE)
        with mmap.mmap(file.fileno(), 8) as memory:
            value = int.from_bytes(memory[:]) + 1
            time.sleep(HOLD_S)
            memory[:] = value.to_bytes(8)
    return [value]


def count_in_segment(worker: Worker) -> list[int]:
    """Increment a counter in a segment, under a semaphore whose value 0 means free."""
    worker.step("increment in a segment")
    semaphore = call("semget", KEY, 1, IPC_CREAT | 0o600)
    address = call("shmat", call("shmget", KEY, mmap.PAGESIZE, IPC_CREAT | 0o600), None, 0)
    call("semop", semaphore, struct.pack("HhhHhh", 0, 0, 0, 0, 1, SEM_UNDO), 2)
    counter = ctypes.c_long.from_address(address)
    value = counter.value + 1
    time.sleep(HOLD_S)
    counter.value = value
    call("semop", semaphore, struct.pack("Hhh", 0, -1, SEM_UNDO | IPC_NOWAIT), 1)
    call("shmdt", address)
    return [value]

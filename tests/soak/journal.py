# SPDX-License-Identifier: GPL-2.0-or-later
"""The history of a run as it grows, in memory and in a file."""

from __future__ import annotations

import dataclasses
import math
import threading
from typing import TextIO

from soak.admission import add_cut_moves
from soak.history import BEGUN, Fault, Operation, Sample, clock, steady_time


class Journal:
    """Collects the records of all threads."""

    def __init__(self, file: TextIO) -> None:
        self._file = file
        self._lock = threading.Lock()
        self._pending: dict[tuple[str, str], Operation] = {}
        self.operations: list[Operation] = []
        """Those that have ended."""
        self.faults: list[Fault] = []
        self.samples: list[Sample] = []

    def write(self, record: object) -> None:
        with self._lock:
            print(record, file=self._file, flush=True)

    def say(self, text: str) -> None:
        """Show the run's progress."""
        self.write(line := f"{clock(steady_time())} {text}")
        print(line, flush=True)  # noqa: T201

    def add(self, operation: Operation) -> None:
        self.write(operation)
        key = operation.worker, operation.workload
        with self._lock:
            if operation.outcome == BEGUN:
                self._pending[key] = operation
            else:
                self.operations.append(operation)
                self._pending.pop(key, None)

    def forget(self, worker: str) -> None:
        """Give up the operations that were under way on a node that has died."""
        with self._lock:
            self._pending = {key: one for key, one in self._pending.items() if key[0] != worker}

    def pending(self) -> list[Operation]:
        with self._lock:
            return list(self._pending.values())

    def snapshot(self) -> tuple[list[Operation], list[Fault]]:
        """Return the ended operations, and the faults with their consequences."""
        with self._lock:
            operations = list(self.operations)
            unended = [dataclasses.replace(one, ended=math.inf) for one in self._pending.values()]
        return operations, add_cut_moves(self.faults, operations + unended)

    def begin_fault(self, kind: str, node: int) -> None:
        self.faults.append(Fault(kind, node, steady_time()))
        self.say(f"{kind} of node{node}")

    def end_faults(self) -> None:
        now = steady_time()
        self.faults = [dataclasses.replace(f, ended=min(f.ended, now)) for f in self.faults]
        self.say("recovered")

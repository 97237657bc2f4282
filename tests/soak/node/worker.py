# SPDX-License-Identifier: GPL-2.0-or-later
"""A worker performs the operations of one workload, and logs each of them."""

from __future__ import annotations

import ctypes
import errno
import itertools
import os
import random
import re
import subprocess
import time
from collections.abc import Callable, Sequence

from soak.history import BEGUN, FAILED, NODES, ODD, OK, REFUSED, WRONG, Operation, steady_time

_libc = ctypes.CDLL(None, use_errno=True)

SLOWNESS = int(os.environ.get("SOAK_SLOWNESS", "1"))
"""The factor by which all pauses grow and all computations shrink, so that slow nodes keep up."""
IS_EMULATED = os.environ.get("SOAK_EMULATED") == "1"

LIMITS = re.compile(
    "there is no process|is already being migrated"
    "|other processes of its session are on|has [0-9]+ pending connections"
    "|is blocked on the root file system|its child is just starting"
    # A starting JVM opens the file of each dead JVM, which another JVM may then remove.
    r"|migrate: ([0-9]+): .* /tmp/hsperfdata_\w+/(?!\1 )[0-9]+ was renamed or removed"
)
"""The refusals of `migrate` that need no fault."""


class Failed(Exception):
    """A step has reported an error."""


class Wrong(Exception):
    """A step has reported success, with a wrong result."""


class Refused(Exception):
    """The cluster has declined or timed out in a way that limits.md describes."""


def expect(got: object, wanted: object, otherwise: type[Exception] = Failed) -> None:
    if got != wanted:
        raise otherwise(f"{got!r:.600} instead of {wanted!r:.200}")


def call(name: str, *arguments: object) -> int:
    """Call the C library, which takes integers as longs; raises OSError."""
    function = _libc[name]
    function.restype = ctypes.c_long if name == "shmat" else ctypes.c_int
    longs = [ctypes.c_long(one) if isinstance(one, int) else one for one in arguments]
    while (result := function(*longs)) == -1:
        if (number := ctypes.get_errno()) != errno.EINTR:
            raise OSError(number, f"{name}: {os.strerror(number)}")
    return int(result)


class Worker:
    def __init__(
        self, workload: str, name: str, node: int, seed: object, log: Callable[[Operation], object]
    ) -> None:
        self.workload, self.name, self.node, self._log = workload, name, node, log
        self.now = time.time if node else steady_time
        self.random = random.Random(f"{seed} {name} {workload}")
        self.nodes: tuple[int, ...] = NODES
        self.target = 0
        self._numbers = itertools.count()
        self._began = self.stepped = self.now()
        self._steps: list[str] = []
        self._odd_refusals: list[str] = []

    def perform(self, operation: Callable[[Worker], Sequence[object] | None]) -> bool:
        """Perform and log an operation, which returns its values; tell whether no step failed."""
        self._began, self._steps, self.nodes = self.now(), [], NODES
        self._odd_refusals = []
        try:
            values = operation(self) or ()
            if self._odd_refusals:  # only now: the operation has checked the refused process
                raise Refused("; ".join(self._odd_refusals))
            self.log(OK, values=values)
        except Refused as error:
            self.log(REFUSED, f"{ODD}{error}" if self._odd_refusals else str(error))
        except (Failed, Wrong, OSError) as error:
            outcome = WRONG if isinstance(error, Wrong) else FAILED
            self.log(outcome, f"{error!r} after: {'; '.join(self._steps)}")
            return False
        return True

    def log(self, outcome: str, text: str = "", values: Sequence[object] = ()) -> None:
        now, words = self.now(), tuple(map(str, values))
        self._log(
            Operation(
                self.workload,
                self.name,
                self._began,
                now,
                outcome,
                text,
                self.nodes,
                words,
                self.target,
            )
        )

    def received(self, word: str) -> None:
        """Log a receiver's word as an operation of its own."""
        self._began = self.now()
        self.log(OK, values=[word])

    def step(self, text: str) -> None:
        """Log the operation's next step, which explains a failure or a hang."""
        self._steps.append(text)
        self.stepped = self.now()
        self.log(BEGUN, text)

    def word(self) -> str:
        """Return a word that no other call returns."""
        return f"<{self.name}-{os.getpid()}-{next(self._numbers)}>"

    def choose_nodes(self, count: int) -> list[int]:
        """Return random nodes; the operation depends only on these and the worker's own."""
        chosen = self.random.choices(NODES, k=count)
        self.nodes = tuple(sorted({self.node, *chosen}))
        return chosen

    def try_run(self, script: str, shell: str = "bash") -> subprocess.CompletedProcess[str]:
        self.step(script)
        return subprocess.run(
            [shell, "-eo", "pipefail", "-c", script],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            check=False,
        )

    def run(self, script: str, shell: str = "bash") -> str:
        """Return the output of a script, which must succeed."""
        done = self.try_run(script, shell)
        if done.returncode:
            raise Failed(f"status {done.returncode}: {done.stdout[-200:]}{done.stderr[-600:]}")
        return done.stdout

    def migrate(self, words: str) -> str:
        """Move processes; return why any stays. A refusal must leave the process unharmed."""
        done = self.try_run(f"migrate {words}")
        if done.returncode and (done.returncode != 1 or not done.stderr):
            raise Failed(f"status {done.returncode}: {done.stderr}")
        reason = done.stderr.strip() if done.returncode else ""
        self._odd_refusals += [line for line in reason.splitlines() if not LIMITS.search(line)]
        self.step(reason or "moved")
        return reason

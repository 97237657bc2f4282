# SPDX-License-Identifier: GPL-2.0-or-later
"""How a client waits for a cluster: in real time or, if this process replays it, in virtual time.

Client code asks `find_clock` once, and then waits and starts threads only through that clock.
"""

from __future__ import annotations

import select
import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Protocol

from ssi.host.cluster.connection import open_control


class Condition(Protocol):
    """The methods of threading.Condition that clients use."""

    def __enter__(self) -> object: ...
    def __exit__(self, _: Any, __: Any, ___: Any, /) -> None: ...  # noqa: ANN401
    def notify_all(self) -> None: ...
    def wait_for(self, predicate: Callable[[], object], timeout: float | None = None) -> object: ...


class Clock:
    """Real time."""

    is_virtual = False

    def read(self) -> float:
        """Return a monotonic time in seconds."""
        return time.monotonic()

    def read_date_us(self) -> int:
        """Return the microseconds since 1970."""
        return time.time_ns() // 1000

    def sleep(self, seconds: float) -> None:
        """Wait so long."""
        time.sleep(seconds)

    def wait_readable(self, fds: list[int], timeout_s: float | None) -> set[int]:
        """Return those of `fds` that are readable, or an empty set after the timeout."""
        waited = select.poll()
        for fd in fds:
            waited.register(fd, select.POLLIN)
        return {fd for fd, _ in waited.poll(timeout_s and timeout_s * 1000 + 1)}

    def make_condition(self) -> Condition:
        """Return a new condition variable."""
        import threading  # noqa: PLC0415 - `ssi exec` needs no threads

        return threading.Condition()

    def start(self, function: Callable[[], None]) -> None:
        """Run a function in a new daemon thread."""
        import threading  # noqa: PLC0415 - as above

        threading.Thread(target=function, daemon=True).start()

    def connect(self, control: Path, timeout_s: float | None = None) -> socket.socket:
        """Return a connection to the supervisor that waits in this time; raises OSError."""
        return open_control(control, timeout_s)

    def is_calling(self) -> bool:
        """Return whether the calling thread may use this clock."""
        return True


REAL = Clock()

replays: dict[Path, Clock] = {}
"""The clocks of the clusters that this process replays, by their resolved control sockets."""


def find_clock(control: Path) -> Clock:
    """Return the clock of the cluster with this control socket."""
    return replays.get(control.resolve(), REAL) if replays else REAL


def find_own_clock() -> Clock:
    """Return the clock of the latest replay that the calling thread takes part in, or real time."""
    return next((one for one in [*replays.values()][::-1] if one.is_calling()), REAL)

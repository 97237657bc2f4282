# SPDX-License-Identifier: GPL-2.0-or-later
"""The threads of a test, which work in real and in virtual time."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar, cast

from ssi.host.cluster.client.clock import Clock

T = TypeVar("T")


class Task(Generic[T]):
    """A function that runs concurrently with the test. `Cluster.thread` returns this object."""

    def __init__(self, clock: Clock, function: Callable[[], T]) -> None:
        """Tests do not call this constructor; they use `Cluster.thread`."""
        self.is_done = False
        """Whether the function has returned, or has raised an exception."""
        self._result: T | None = None
        self._error: BaseException | None = None
        self._is_joined = False
        self._changed = clock.make_condition()
        clock.start(lambda: self._run(function))

    def _run(self, function: Callable[[], T]) -> None:
        try:
            self._result = function()
        except BaseException as error:  # `join` raises it
            self._error = error
        with self._changed:
            self.is_done = True
            self._changed.notify_all()

    def join(self, timeout: float | None = None) -> T:
        """Wait for the function, and return its result or raise its exception.

        Raises TimeoutError after `timeout` seconds.
        """
        __tracebackhide__ = True
        with self._changed:
            if not self._changed.wait_for(lambda: self.is_done, timeout):
                raise TimeoutError(f"the thread is still running after {timeout:g} s")
        self._is_joined = True
        if self._error:
            raise self._error
        return cast("T", self._result)

    def _raise_unseen(self) -> None:
        """Raise the exception of a function that has failed, if nobody has joined it."""
        __tracebackhide__ = True
        if self._error and not self._is_joined:
            self.join()

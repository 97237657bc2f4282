# SPDX-License-Identifier: LGPL-2.1-or-later
"""The exceptions for expected errors. Each says what failed, why, and what to do.

Libraries raise these errors; only `ssi.cli.main` prints an error and exits with its status. Any
other exception that escapes is a bug and keeps its traceback.
"""

from __future__ import annotations


class SsiError(Exception):
    """An expected failure, as opposed to a bug.

    `hint` says what to do about it, or is None. `exit_status` is the status with which `ssi` exits
    for this error, and `code` identifies the error in messages between programs.
    """

    code = "failed"
    exit_status = 1

    def __init__(self, message: str, *, hint: str | None = None) -> None:
        super().__init__(message)
        self.hint = hint


class UsageError(SsiError):
    """The command's arguments are invalid."""

    code = "usage"
    exit_status = 2


class Denied(SsiError):
    """The caller may not do this (EX_NOPERM)."""

    code = "denied"
    exit_status = 77


class NodeLost(SsiError):
    """A node was lost or could not be reached during the operation (EX_UNAVAILABLE)."""

    code = "node-lost"
    exit_status = 69


class TimedOut(SsiError):
    """A deadline passed; the status is 124, as with timeout(1)."""

    code = "timeout"
    exit_status = 124


class BuildError(SsiError):
    """A kernel, ramdisk or root image could not be built."""

    code = "build"


class Busy(SsiError):
    """The request is refused for a reason that may be temporary."""

    code = "busy"


class ProtocolError(SsiError):
    """The data received on a socket is not a message of the protocol."""

    code = "protocol"


WIRE_ERRORS: dict[str, type[SsiError]] = {
    kind.code: kind
    for kind in (SsiError, UsageError, Denied, NodeLost, TimedOut, BuildError, Busy, ProtocolError)
}

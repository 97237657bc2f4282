# SPDX-License-Identifier: GPL-2.0-or-later
"""Requests to a supervisor for callers without an event loop, from any thread."""

from __future__ import annotations

import contextlib
import os
import socket
from collections.abc import Callable, Iterator
from pathlib import Path

from ssi.common import wire
from ssi.common.errors import NodeLost
from ssi.common.wire import Message
from ssi.host.cluster.requests import Request


def connect(control: Path) -> socket.socket:
    """Return a connection to the socket `control`, or raise NodeLost."""
    connection = socket.socket(socket.AF_UNIX)
    try:
        connection.connect(os.path.realpath(control))  # the way through a link may be too long
    except OSError as error:
        connection.close()
        raise NodeLost(f"the cluster is not running ({error.strerror})") from error
    return connection


@contextlib.contextmanager
def talking(control: Path) -> Iterator[Callable[[Request], Message]]:
    """Yield a function that sends a request and returns its answer; both raise SsiError."""

    def ask(request: Request) -> Message:
        with contextlib.suppress(ConnectionError):
            connection.sendall(wire.encode(request.dump()))
            for message in map(wire.decode, answers):
                wire.raise_error(message)
                if message.get("is") == "done":
                    return message
        raise NodeLost("the supervisor ended during the request")

    with connect(control) as connection, connection.makefile("rb") as answers:
        yield ask

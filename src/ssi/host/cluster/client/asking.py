# SPDX-License-Identifier: GPL-2.0-or-later
"""Requests to a cluster's supervisor.

asyncio is imported on demand: `ssi exec` does not need asyncio, whose import would double its time.
"""

from __future__ import annotations

import contextlib
import sys
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING, Any

from ssi.common import wire
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.common.wire import Message
from ssi.host.cluster.spec import ClusterPlace

if TYPE_CHECKING:
    from ssi.common.line import Line
    from ssi.host.cluster.requests import Request

OnEvent = Callable[[Message], None]


def explain_missing(place: ClusterPlace, error: OSError) -> SsiError:
    """Return the error for a cluster whose supervisor cannot be reached."""
    return SsiError(
        f"cluster {place.id} has no supervisor ({error.strerror})",
        hint="`ssi clean` removes the leftovers of a crash",
    )


@contextlib.asynccontextmanager
async def connect(place: ClusterPlace) -> AsyncIterator[Line]:
    """Connect to the supervisor of the cluster at `place`."""
    import asyncio  # noqa: PLC0415 - see above

    from ssi.common.line import Line  # noqa: PLC0415 - the same

    try:
        reader, writer = await asyncio.open_unix_connection(place.control, limit=wire.MAX_LINE)
    except OSError as error:
        raise explain_missing(place, error) from error
    line = Line(reader, writer)
    try:
        yield line
    finally:
        await line.close()


async def converse(
    line: Line, request: Request, on_event: OnEvent, *, notices: bool = True
) -> dict[str, Any]:
    """Send `request`, pass the events before the answer to `on_event`, and return the answer.

    With `notices`, the supervisor's notices of lost nodes and the like go to standard error.
    """
    await line.send({**request.dump(), "person": sys.stderr.isatty()})
    while (message := await line.receive()) is not None:
        wire.raise_error(message)
        if message.get("is") == "done":
            return message
        if notices and message.get("is") == "notice":
            # The terminal may be in raw mode for a console, and then adds no carriage return.
            end = "\r\n" if sys.stderr.isatty() else "\n"
            sys.stderr.write(f"ssi: {wire.get_text(message, 'text')}{end}")
        else:
            on_event(message)
    raise NodeLost("the supervisor ended during the request", hint="see `ssi ls`")


def ask(
    place: ClusterPlace,
    request: Request,
    on_event: OnEvent = lambda _: None,
    *,
    timeout_s: float | None = None,
) -> Message:
    """Send one request and return its answer; `on_event` gets the events before the answer.

    Raises the supervisor's error, or TimedOut after `timeout_s` seconds.
    """
    import asyncio  # noqa: PLC0415 - see above

    async def talk() -> Message:
        async with asyncio.timeout(timeout_s), connect(place) as line:
            return await converse(line, request, on_event)

    try:
        return asyncio.run(talk())
    except TimeoutError as error:
        raise TimedOut(
            f"cluster {place.id}: its supervisor did not answer in {timeout_s:.0f} s",
            hint="`ssi clean --force` ends the supervisor",
        ) from error

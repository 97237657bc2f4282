# SPDX-License-Identifier: GPL-2.0-or-later
"""Errors in ssid itself: ssid confines them where it can, and always reports them to the host.

A service that has no state between its turns is started again alone. An error in any other
service ends ssid, because only a new ssid rebuilds that service's state.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable

from ssi.common.hostmessages import Heartbeat
from ssi.node.base.hostline import HostLine
from ssi.node.base.waiting import wait_until

logger = logging.getLogger(__name__)

BEAT_S = 2.0
FIRST_PAUSE_S = 1.0
LONGEST_PAUSE_S = 30.0
WELL_S = 10.0
"""A service has recovered when it has run for this time since its last start."""

DRAIN_S = 2.0

_failures: dict[str, tuple[str, float]] = {}
"""The last error of each service that has failed, and until when the error is reported."""


async def auto_restart(name: str, service: Callable[[], Awaitable[object]]) -> None:
    """Run `service` to its end; after an exception, report it and start the service again."""
    pause_s = FIRST_PAUSE_S
    while True:
        began_s = time.monotonic()
        try:
            await service()
        except Exception as error:
            if time.monotonic() - began_s > WELL_S:
                pause_s = FIRST_PAUSE_S
            logger.exception("%s has failed, and starts again in %.0f s", name, pause_s)
            _failures[name] = _describe(error), time.monotonic() + pause_s + WELL_S
        else:
            return
        await asyncio.sleep(pause_s)
        pause_s = min(2 * pause_s, LONGEST_PAUSE_S)


def _describe(error: BaseException) -> str:
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error!s:.100}"


def list_failures() -> list[str]:
    """Return a line for each service that has failed and has not recovered yet."""
    now_s = time.monotonic()
    return [
        f"{name} fails ({why})" for name, (why, until_s) in _failures.items() if now_s < until_s
    ]


async def beat(host: HostLine) -> None:
    """Report to the host that the event loop runs, and which services fail; until cancelled."""
    while True:
        host.send(Heartbeat(list_failures()))
        await asyncio.sleep(BEAT_S)


@contextlib.asynccontextmanager
async def logging_end(host: HostLine) -> AsyncIterator[None]:
    """Send the traceback of an exception that leaves the block, and so ends ssid, to the host."""
    try:
        yield
    except Exception:
        logger.exception("ssid ends")
        await wait_until(lambda: not host.waiting(), timeout_s=DRAIN_S)
        raise

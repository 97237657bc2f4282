# SPDX-License-Identifier: GPL-2.0-or-later
"""If ssid hangs, faulthandler prints each thread's traceback on the node's console.

A log would not do: a hung ssid forwards no log lines. The usual reason is a call that waits for the
root in the event loop's thread.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os

CONSOLE = "/dev/console"
STILL_S = 20.0


async def watch(path: str = CONSOLE, within_s: float = STILL_S) -> None:
    """Print the tracebacks whenever the loop has not turned for `within_s`; until cancelled."""
    console = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_CLOEXEC)
    try:
        while True:
            faulthandler.dump_traceback_later(within_s, file=console)
            await asyncio.sleep(within_s / 4)
    finally:
        faulthandler.cancel_dump_traceback_later()
        os.close(console)

# SPDX-License-Identifier: GPL-2.0-or-later
"""If ssid hangs, faulthandler prints each thread's traceback on the node's console.

A log would not do: a hung ssid forwards no log lines. The usual reason is a call that waits for the
root in the event loop's thread.
"""

from __future__ import annotations

import asyncio
import faulthandler
import os
import queue
import threading

CONSOLE = "/dev/console"
STILL_S = 20.0


def _look(console: int, turns: queue.SimpleQueue[bool], within_s: float) -> None:
    # Not dump_traceback_later: that reads frames without the GIL and can crash a loop that resumes.
    while True:
        try:
            if not turns.get(timeout=within_s):
                break
        except queue.Empty:
            faulthandler.dump_traceback(console)
            if not turns.get():
                break


async def watch(path: str = CONSOLE, within_s: float = STILL_S) -> None:
    """Print the tracebacks whenever the loop has not turned for `within_s`; until cancelled."""
    console = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_NOCTTY | os.O_CLOEXEC)
    turns: queue.SimpleQueue[bool] = queue.SimpleQueue()
    thread = threading.Thread(target=_look, args=(console, turns, within_s), daemon=True)
    thread.start()
    try:
        while True:
            await asyncio.sleep(within_s / 4)
            turns.put(True)
    finally:
        turns.put(False)
        thread.join()
        os.close(console)

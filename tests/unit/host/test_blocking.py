# SPDX-License-Identifier: GPL-2.0-or-later
"""A coroutine as a blocking call."""

import asyncio
import signal
import threading

import pytest

from ssi.host.blocking import run_blocking


def test_it_works_below_a_running_loop():
    async def call():
        return run_blocking(asyncio.sleep(0, "done"))

    assert asyncio.run(call()) == "done"


def test_an_interrupt_waits_for_the_cleanup():
    cleaned = []

    async def work():
        try:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGUSR1)
            await asyncio.Event().wait()
        finally:
            await asyncio.sleep(0.01)
            cleaned.append(True)

    before = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            run_blocking(work())
    finally:
        signal.signal(signal.SIGUSR1, before)
    assert cleaned

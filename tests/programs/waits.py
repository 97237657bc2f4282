# SPDX-License-Identifier: GPL-2.0-or-later
"""Waits SECONDS in each call that has a timeout, all at once; says of each how long it took."""

from __future__ import annotations

import ctypes
import os
import select
import signal
import struct
import sys
import threading
import time
from collections.abc import Callable

libc = ctypes.CDLL(None, use_errno=True)
SECONDS = int(sys.argv[1])
MILLISECONDS = SECONDS * 1000
FUTEX, SIGTIMEDWAIT, EPOLL_PWAIT2, SEMTIMEDOP = 202, 128, 441, 220
NOTHING = ctypes.c_int(0)
EVENTS = ctypes.create_string_buffer(100)
POLLED = select.epoll()
EPOLL = POLLED.fileno()
LOCK = threading.Lock()
LOCK.acquire()


def span() -> object:
    """Return SECONDS as the kernel wants them."""
    return ctypes.create_string_buffer(struct.pack("=2q", SECONDS, 0))


def wait_for_semaphore() -> None:
    semaphores = libc.semget(0, 1, 0o600)
    try:
        taken = struct.pack("=Hhh", 0, -1, 0)
        libc.syscall(SEMTIMEDOP, semaphores, taken, 1, span())
    finally:
        libc.semctl(semaphores, 0, 0)


def signals() -> object:
    return ctypes.create_string_buffer(struct.pack("=Q", 1 << signal.SIGWINCH - 1))


CALLS: dict[str, Callable[[], object]] = {
    "nanosleep": lambda: libc.nanosleep(span(), None),
    "clock_nanosleep": lambda: libc.clock_nanosleep(1, 0, span(), None),
    "poll": lambda: libc.poll(None, 0, MILLISECONDS),
    "ppoll": lambda: libc.ppoll(None, 0, span(), None),
    "select": lambda: libc.select(0, None, None, None, span()),
    "epoll_wait": lambda: libc.epoll_wait(EPOLL, EVENTS, 1, MILLISECONDS),
    "epoll_pwait2": lambda: libc.syscall(EPOLL_PWAIT2, EPOLL, EVENTS, 1, span(), None, 8),
    "futex": lambda: libc.syscall(FUTEX, ctypes.byref(NOTHING), 128, 0, span(), None, 0),
    "sigtimedwait": lambda: libc.syscall(SIGTIMEDWAIT, signals(), None, span(), 8),
    "semtimedop": wait_for_semaphore,
    "lock": lambda: LOCK.acquire(timeout=SECONDS),
}


def measure(name: str, call: Callable[[], object]) -> None:
    """Say how long a call took."""
    begun = time.monotonic()
    call()
    os.write(1, f"{name} {time.monotonic() - begun:.2f}\n".encode())


signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGWINCH})
os.write(1, f"{os.getpid()} ready\n".encode())
threads = [threading.Thread(target=measure, args=each) for each in CALLS.items()]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()

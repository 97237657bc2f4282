# SPDX-License-Identifier: GPL-2.0-or-later
"""lockers.py FILE: threads count in FILE under locks until the input ends; prints their sum.

Other threads lock, unlock and close further bytes at random, as one owner. Signals hit all.
"""

import concurrent.futures
import contextlib
import fcntl
import os
import random
import select
import signal
import struct
import sys
import threading
import time

stop = threading.Event()


def lock(file, command, kind, start, size):
    while True:
        with contextlib.suppress(InterruptedError):
            fcntl.fcntl(file, command, struct.pack("hhqqi4x", kind, 0, start, size, 0))
            return


def count():
    done = 0
    while not (done and stop.is_set()):
        with open(sys.argv[1], "r+b", buffering=0) as file:
            lock(file, fcntl.F_OFD_SETLKW, fcntl.F_WRLCK, 0, 8)
            value = (int.from_bytes(file.read(8)) + 1).to_bytes(8)
            time.sleep(0.002)
            os.pwrite(file.fileno(), value, 0)
            lock(file, fcntl.F_OFD_SETLK, fcntl.F_RDLCK, 0, 8)
            assert os.pread(file.fileno(), 8, 0) == value
        done += 1
    return done


def disturb():
    while not stop.wait(0.002):
        with open(sys.argv[1], "r+b", buffering=0) as file, contextlib.suppress(BlockingIOError):
            for kind in random.choices((fcntl.F_WRLCK, fcntl.F_RDLCK, fcntl.F_UNLCK), k=5):
                lock(file, fcntl.F_SETLK, kind, random.randint(10, 13), random.randint(1, 3))
    return 0


signal.signal(signal.SIGUSR1, lambda *_: None)
with concurrent.futures.ThreadPoolExecutor(6) as pool:
    results = [pool.submit(work) for work in (count, disturb) * 3]
    print("runs", flush=True)
    while not select.select([sys.stdin], [], [], 0.05)[0]:
        signal.pthread_kill(random.choice(threading.enumerate()).ident, signal.SIGUSR1)
    stop.set()
print(sum(one.result() for one in results))

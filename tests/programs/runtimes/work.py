# SPDX-License-Identifier: GPL-2.0-or-later
"""work.py ROUNDS: uses threads, children, files and timers, and prints a digest of each round.

Work.java and work.js do the like. Each fails if its identity changes, or its clock goes back.
"""

import concurrent.futures
import fcntl
import hashlib
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path


def read_identity():
    started = Path("/proc/self/stat").read_text().split()[21]
    return os.getpid(), os.getppid(), os.getresuid(), os.getgroups(), started


def digest(text):
    return hashlib.sha256(text.encode()).hexdigest()


identity, state, lines = read_identity(), "", []
with tempfile.NamedTemporaryFile("w+") as log, concurrent.futures.ThreadPoolExecutor(3) as pool:
    fcntl.lockf(log, fcntl.LOCK_EX)
    for number in range(int(sys.argv[1])):
        began = time.monotonic()
        parts = pool.map(digest, (f"{state}{part}" for part in range(200)))
        print(*parts, sep="\n", file=log, flush=True)
        ordered = subprocess.check_output(["sort", log.name], stdin=subprocess.DEVNULL, text=True)
        state = digest(ordered)
        time.sleep(0.3)
        assert time.monotonic() - began >= 0.3
        assert read_identity() == identity, (read_identity(), identity)
        lines.append(f"{number} {log.tell()} {state}")
print(*lines, sep="\n", flush=True)

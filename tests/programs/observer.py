# SPDX-License-Identifier: GPL-2.0-or-later
"""observer STOP PID...: looks at processes in /proc, as ps does, until the file STOP exists.

Prints a line when it has begun, and at the end each different result with its count, as JSON.
"""

import collections
import json
import os
import sys
import time


def read(path):
    with open(path) as file:
        return file.read()


LOOKS = {
    "listed": lambda pid: pid in os.listdir("/proc"),
    "owner": lambda pid: os.stat(f"/proc/{pid}").st_uid,
    "name": lambda pid: read(f"/proc/{pid}/stat").split()[1],
    "cmdline": lambda pid: read(f"/proc/{pid}/cmdline"),
    "exe": lambda pid: os.readlink(f"/proc/{pid}/exe"),
    "threads": lambda pid: len(os.listdir(f"/proc/{pid}/task")),
}


def main():
    stop, *pids = sys.argv[1:]
    seen = collections.Counter()
    print(flush=True)
    while not os.path.exists(stop):
        for pid in pids:
            for name, look in LOOKS.items():
                try:
                    seen[f"{pid} {name} {look(pid)}"] += 1
                except OSError as error:
                    seen[f"{pid} {name} {error}"] += 1
                time.sleep(0.005)
    print(json.dumps(seen))


main()

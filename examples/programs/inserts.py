#!/usr/bin/python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""Inserts one number after the other into a table of PostgreSQL, a transaction each.

Says each number that the server has acknowledged, and when. Ends when its input does.
"""

import select
import subprocess
import sys
import time

AGAIN_S = 0.2

server = sys.argv[1]
number = 0
while not select.select([sys.stdin], [], [], 0)[0]:
    number += 1
    words = ["psql", "-q", "-h", server, "-U", "postgres", "-c", f"INSERT INTO t VALUES ({number})"]
    if subprocess.call(words, stderr=subprocess.DEVNULL) == 0:
        print(number, f"{time.time():.2f}", flush=True)
    else:
        time.sleep(AGAIN_S)

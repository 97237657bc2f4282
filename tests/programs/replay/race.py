# SPDX-License-Identifier: GPL-2.0-or-later
"""Threads lose updates."""

import os
import random
import sys
import threading
import time

counts, order = [0], []


def work(name):
    for _ in range(1000):
        seen = counts[0]
        order.append(name)
        os.stat("/")
        counts[0] = seen + 1


threads = [threading.Thread(target=work, args=[name]) for name in "abcd"]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
sys.stdout.write(f"{counts} {hash(''.join(order))} {id(order)} {random.random()} {time.time()}\n")

# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a kernel with some descriptors moved to 3, 4 and so on: `renumber.py FD,FD… KERNEL WORD…`.

The subprocess module cannot choose the numbers of the descriptors that it passes on.
"""

import fcntl
import os
import sys

FIRST = 3

if __name__ == "__main__":
    given = [*map(int, sys.argv[1].split(","))]
    copies = [fcntl.fcntl(fd, fcntl.F_DUPFD_CLOEXEC, FIRST + len(given)) for fd in given]
    for fd in given:
        os.close(fd)
    for number, fd in enumerate(copies, FIRST):
        os.dup2(fd, number)
    os.execv(sys.argv[2], sys.argv[2:])

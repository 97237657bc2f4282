# SPDX-License-Identifier: GPL-2.0-or-later
"""Supplies the system calls that a portable build of Python lacks, such as uv's or conda's.

Unit tests run the nodes' code on the host, and that code relies on what Debian's Python has. The
host's own code must not use these functions, which tests/lint/test_tree.py checks.
"""

import ctypes
import os
import signal

from ssi.host import syscalls

SYS_PIDFD_SEND_SIGNAL = 424


def _pidfd_open(pid, flags=0):
    assert not flags
    return syscalls.pidfd_open(pid)


def _pidfd_send_signal(pidfd, number):
    if ctypes.CDLL(None, use_errno=True).syscall(SYS_PIDFD_SEND_SIGNAL, pidfd, number, None, 0):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def add_missing_calls():
    vars(os).setdefault("MFD_CLOEXEC", syscalls.MFD_CLOEXEC)
    vars(os).setdefault("memfd_create", syscalls.memfd_create)
    vars(os).setdefault("pidfd_open", _pidfd_open)
    vars(signal).setdefault("pidfd_send_signal", _pidfd_send_signal)

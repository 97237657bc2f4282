# SPDX-License-Identifier: GPL-2.0-or-later
"""A terminal that is read, and its copy, give their users what an untouched terminal gives."""

from __future__ import annotations

import contextlib
import os
import select
import termios
import tty

import pytest

from ssi.node.migration.tree import terminals

pytestmark = pytest.mark.skipif(os.getuid() != 0, reason="TIOCSTI needs root")


def read_all(fd):
    pieces = []
    while select.select([fd], [], [], 0)[0]:
        pieces.append(os.read(fd, 10000))
    return pieces


def observe(master, slave):
    """Return the mode, whether the output is held, each read of the slave, and the output."""
    mode, is_free = termios.tcgetattr(slave), bool(select.select([], [slave], [], 0)[1])
    output = b"".join(read_all(master))
    os.write(master, b"\x7fend\n")
    pieces = read_all(slave)
    os.close(master)
    os.close(slave)
    return mode, is_free, pieces if mode[3] & termios.ICANON else b"".join(pieces), output


def open_used(typed, is_raw):
    master, slave = os.openpty()
    if is_raw:
        tty.setraw(slave)
    os.write(slave, b"a line\n")
    os.write(master, typed)
    select.select([slave], [], [], 0)  # waits for the line discipline
    return master, slave


@pytest.mark.parametrize("is_raw", [False, True])
@pytest.mark.parametrize("typed", [b"", b"half", b"one\rtwo\x04\x04\x16\x7fhalf", b"\x13"])
def test_unread_bytes_stay_and_are_copied(typed, is_raw):
    expected = observe(*open_used(typed, is_raw))
    master, slave = open_used(typed, is_raw)
    copy = terminals.make(terminals.read(master))
    assert observe(master, slave) == expected
    assert observe(copy, terminals.open_slave(copy)) == expected


def fill(master, slave, size):
    sent = b""
    for _ in range(3):
        with contextlib.suppress(BlockingIOError):
            while piece := os.urandom(size):
                sent += piece[: os.write(slave, piece)]
        select.select([master], [], [], 0)
    return sent


def open_raw():
    master, slave = os.openpty()
    tty.setraw(slave)
    os.set_blocking(slave, False)
    return master, slave


@pytest.mark.parametrize("size", [1, 7, 256, 500, 512, 1024, 1792, 2048, 3000])
def test_a_full_terminal_loses_nothing(size):
    master, slave = open_raw()
    check_copy(master, slave, fill(master, slave, size))


def test_a_terminal_that_holds_more_than_a_new_one_loses_nothing():
    master, slave = open_raw()
    fill(master, slave, 256)
    read_all(master)  # the kernel keeps the small buffers
    check_copy(master, slave, fill(master, slave, 1000) + fill(master, slave, 200))


def check_copy(master, slave, sent):
    copy = terminals.make(terminals.read(master))
    assert observe(master, slave)[-1] == sent
    assert observe(copy, terminals.open_slave(copy))[-1] == sent

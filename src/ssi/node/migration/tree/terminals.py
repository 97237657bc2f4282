# SPDX-License-Identifier: GPL-2.0-or-later
"""Saves and restores the pseudo-terminals whose masters a process tree has open.

Each terminal gets a new number on the target node.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import struct
import subprocess
import termios
from collections.abc import Iterator
from pathlib import Path

from ssi.common.wire import Natural, Record
from ssi.node.base.smallfiles import closing_fd, is_readable, on_failure
from ssi.node.base.surviving import surviving
from ssi.node.migration.tree import queues
from ssi.node.process.files.descriptors import is_same
from ssi.node.process.files.device import duplicated
from ssi.node.process.files.processset import Holders, ProcessSet
from ssi.node.process.local.remedies import Obstacle, Remedy

MASTERS = ("/dev/ptmx", "/dev/pts/ptmx")

_INT = struct.Struct("=i")
_TIOCGSID = 0x5429
_TIOCGPTPEER = 0x5441
_TIOCSPTLCK = 0x40045431
_TIOCGPTN = 0x80045430
_TIOCGDEV = 0x80045432
_TIOCGPKT = 0x80045438
_MODE_BYTES, _SIZE_BYTES = 36, 8
_CONTROLLING = os.makedev(5, 0)


class Terminal(Record):
    """The saved state of a pseudo-terminal."""

    mode: bytes
    size: bytes
    queued: queues.Queues
    has_packets: bool
    permissions: tuple[Natural, Natural, Natural]
    """The slave's mode, owner and group."""
    session: Natural
    foreground: Natural


def _ask(fd: int, request: int) -> int:
    return int(_INT.unpack(fcntl.ioctl(fd, request, bytes(_INT.size)))[0])


def _find_session(master: int) -> int:
    with surviving("find a terminal's session", errno.ENOTTY):
        return _ask(master, _TIOCGSID)
    return 0


def list_masters(processes: ProcessSet) -> dict[str, Holders]:
    """Return the tree's descriptors of each master, by the slave's name; raises OSError."""
    found: dict[str, Holders] = {}
    for name in MASTERS:
        for holder in processes.holders.get(name, ()):
            # A running process may have another file under that number by now.
            with surviving("number a terminal", errno.ENOTTY), duplicated(*holder) as master:
                found.setdefault(f"/dev/pts/{_ask(master, _TIOCGPTN)}", []).append(holder)
    return found


def list_slaves(name: str, master: int, processes: ProcessSet) -> Holders:
    """Return the tree's descriptors of a slave, also those that were opened as /dev/tty."""
    found = list(processes.holders.get(name, ()))
    for pid, fd in processes.holders.get("/dev/tty", ()):
        if Path(f"/proc/{pid}/fd/{fd}").stat().st_rdev == _CONTROLLING:
            with surviving("find /dev/tty", errno.EIO, errno.ENOTTY), duplicated(pid, fd) as mine:
                if _ask(mine, _TIOCGDEV) == _ask(master, _TIOCGDEV):
                    found.append((pid, fd))
    return found


def find_obstacles(pid: int, processes: ProcessSet) -> Iterator[Obstacle]:
    """Yield the terminals that the tree shares with outsiders, for its first process."""
    for name, (holder, *_) in list_masters(processes).items() if pid == processes.first else ():
        masters = (one for path in MASTERS for one in processes.outside.get(path, ()))
        others = [
            *processes.outside.get(name, ()),
            *(one for one in masters if is_same(*holder, *one)),
        ]
        with duplicated(*holder) as master:
            session = _find_session(master)
            if others:
                yield Obstacle(
                    f"process {others[0][0]}, outside the process tree, also has the terminal "
                    f"{name} open",
                    Remedy.MOVE_TREE,
                )
            elif session and session not in processes.pids:
                yield Obstacle(
                    f"the terminal {name} controls the session of process {session}, outside the "
                    "process tree"
                )
            elif not list_slaves(name, master, processes) and not is_readable(master):
                yield Obstacle(f"no process has opened the process tree's terminal {name} yet")


def open_slave(master: int, flags: int = os.O_RDWR | os.O_NONBLOCK) -> int:
    return fcntl.ioctl(master, _TIOCGPTPEER, flags | os.O_NOCTTY | os.O_CLOEXEC)


def read(master: int) -> Terminal:
    """Return the state of a terminal whose processes are frozen; raises OSError."""
    packets = _ask(master, _TIOCGPKT)
    with closing_fd(open_slave(master)) as slave, contextlib.ExitStack() as undo:
        undo.callback(fcntl.ioctl, master, termios.TIOCPKT, _INT.pack(packets))
        undo.callback(os.set_blocking, master, os.get_blocking(master))
        fcntl.ioctl(master, termios.TIOCPKT, _INT.pack(0))
        os.set_blocking(master, False)
        queued = queues.take(master, slave)
        queues.put(master, slave, queued)
        status = os.fstat(slave)
        return Terminal(
            fcntl.ioctl(slave, termios.TCGETS, bytes(_MODE_BYTES)),
            fcntl.ioctl(slave, termios.TIOCGWINSZ, bytes(_SIZE_BYTES)),
            queued,
            bool(packets),
            (stat.S_IMODE(status.st_mode), status.st_uid, status.st_gid),
            _find_session(master),
            _ask(master, termios.TIOCGPGRP),
        )


def make(terminal: Terminal) -> int:
    """Return the master of a new terminal in that state; raises OSError."""
    master = os.open(MASTERS[0], os.O_RDWR | os.O_NOCTTY | os.O_NONBLOCK | os.O_CLOEXEC)
    with on_failure(lambda: os.close(master)):
        fcntl.ioctl(master, _TIOCSPTLCK, _INT.pack(0))
        with closing_fd(open_slave(master)) as slave:
            mode, uid, gid = terminal.permissions
            os.fchown(slave, uid, gid)
            os.fchmod(slave, mode)
            fcntl.ioctl(slave, termios.TCSETS, terminal.mode)
            fcntl.ioctl(slave, termios.TIOCSWINSZ, terminal.size)
            queues.put(master, slave, terminal.queued)
        fcntl.ioctl(master, termios.TIOCPKT, _INT.pack(terminal.has_packets))
    return master


def detach_all(processes: ProcessSet) -> None:
    """Detach a leaving tree's terminals from their sessions, whose ghosts would forward SIGHUP."""
    # A new ssid repeats this step, when the processes may be gone.
    with surviving("detach a terminal", errno.ESRCH, errno.ENOENT, errno.EBADF):
        for holder, *_ in list_masters(processes).values():
            with duplicated(*holder) as master:
                if _find_session(master):
                    # Only stealing the terminal for another session sends no signal.
                    subprocess.run(["setsid", "-c", "true"], stdin=master, check=False)

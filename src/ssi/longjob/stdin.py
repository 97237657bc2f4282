# SPDX-License-Identifier: GPL-2.0-or-later
"""Stores the job's standard input, so that a resumed job can read it again. Raises OSError.

`longjob` stores the input as DIRECTORY/input. If it is a pipe whose writers have not finished, two
processes carry it to the job:

    the caller's pipe --> receiver --> DIRECTORY/input --> sender --> a pipe --> the job

The receiver stays on the caller's node, and holds a lock on the file. The sender is a part of the
job, and is saved with it. A job that does not read must leave the data to the pipe's other readers,
so the receiver only peeks until the job has read something.
"""

from __future__ import annotations

import contextlib
import ctypes
import fcntl
import io
import os
import select
import shutil
import signal
import socket
import stat
import sys
import termios
import time
from pathlib import Path

from ssi.longjob.directory import JobDirectory, sync_path
from ssi.longjob.files import copy_content, write_all

PIECE = 2**20
MOST_COPIED = 64 << 20
"""A larger file is linked, if that is possible."""
MOST_AHEAD = 256 << 20
"""The receiver reads at most this far ahead of the job, because a writer may never finish."""
POLL_S = 0.2

_SPLICE_F_NONBLOCK = 2
_CONTROL_PEEK, _CONTROL_PEEK_SIZE = 0x90005350, 4096  # native/ioproxy/controls.h


def _poll(fd: int, events: int, timeout_s: float) -> int:
    poller = select.poll()
    poller.register(fd, events)
    return sum(found for _, found in poller.poll(timeout_s * 1000))


def _peek() -> bytes | None:
    """Return the input that has arrived, without consuming it; None if that is impossible."""
    if stat.S_ISSOCK(os.fstat(0).st_mode):
        with socket.socket(fileno=os.dup(0)) as connection:
            return connection.recv(PIECE, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    reader, writer = os.pipe()
    with io.FileIO(reader) as copy, io.FileIO(writer, "w"):
        with contextlib.suppress(OSError):
            fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, PIECE)
        count = ctypes.CDLL(None).tee(0, writer, PIECE, _SPLICE_F_NONBLOCK)
        if count < 0:
            return _peek_remote()
        return copy.read(count) if count else b""


def _peek_remote() -> bytes | None:
    """As `_peek`, for a pipe of another node."""
    data = bytearray(_CONTROL_PEEK_SIZE)
    try:
        count = fcntl.ioctl(0, _CONTROL_PEEK, data)
    except OSError:
        return None
    return bytes(data[:count])


def _count_unread(pipe: int) -> int:
    return int.from_bytes(fcntl.ioctl(pipe, termios.FIONREAD, bytes(4)), sys.byteorder)


class Input:
    """The stored input, with the operations of the command, the receiver and the sender."""

    def __init__(self, directory: JobDirectory) -> None:
        self._directory = directory
        self.path = directory.input
        self._incomplete = self.path.with_suffix(".incomplete")
        """Exists until all input is stored, and contains the number of bytes sent."""
        self._lost = self.path.with_suffix(".lost")
        self._abandoned = self.path.with_suffix(".abandoned")

    @property
    def paths(self) -> tuple[Path, ...]:
        return self.path, self._incomplete, self._lost, self._abandoned

    @property
    def is_incomplete(self) -> bool:
        return self._incomplete.exists()

    @property
    def is_lost(self) -> bool:
        """Whether the job was killed because it has read all of an input that was cut off."""
        return self._lost.exists()

    def abandon(self) -> None:
        """The job has ended: have the receiver close the caller's pipe."""
        if self.is_incomplete:
            self._abandoned.touch()

    def remove(self) -> None:
        for path in self.paths:
            path.unlink(missing_ok=True)

    # -- in the command ----------------------------------------------------------------------------

    def take(self) -> int:
        """Store this process's standard input; return the offset at which the job begins."""
        if sys.stdin is None or os.isatty(0):
            return 0
        status = os.fstat(0)
        is_readable = fcntl.fcntl(0, fcntl.F_GETFL) & os.O_ACCMODE != os.O_WRONLY
        if not is_readable or os.path.samestat(status, Path(os.devnull).stat()):
            return 0
        if stat.S_ISREG(status.st_mode) and status.st_size:
            self._take_file(status)
            sync_path(self.path)
            return os.lseek(0, 0, os.SEEK_CUR)
        if not stat.S_ISDIR(status.st_mode):
            self._take_stream(status)
        return 0

    def _take_file(self, status: os.stat_result) -> None:
        if status.st_size > MOST_COPIED:
            with contextlib.suppress(OSError):
                # Only with a directory's descriptor does Python follow the link in /proc.
                os.link("/proc/self/fd/0", self.path, src_dir_fd=0)
                return
        with self.path.open("xb+", buffering=0) as copy:
            copy_content(0, copy.fileno())

    def _take_stream(self, status: os.stat_result) -> None:
        with self.path.open("xb", buffering=0) as stored:
            if stat.S_ISREG(status.st_mode):  # a file of /proc has no size
                shutil.copyfileobj(sys.stdin.buffer, stored)
            elif (data := self._peek_all(status)) is not None:
                write_all(stored.fileno(), data, 0)
            else:
                self._incomplete.touch()
                fcntl.flock(stored, fcntl.LOCK_EX)
                self._start_receiver(stored.fileno())
            os.fsync(stored.fileno())

    def _peek_all(self, status: os.stat_result) -> bytes | None:
        """Return the entire content of a pipe whose writers have finished."""
        if not (stat.S_ISFIFO(status.st_mode) and _poll(0, select.POLLIN, 0) & select.POLLHUP):
            return None
        data = _peek()
        return data if data is not None and len(data) == _count_unread(0) else None

    # -- the receiver ------------------------------------------------------------------------------

    def _start_receiver(self, stored: int) -> None:
        if os.fork():
            return
        try:
            os.setsid()
            os.chdir("/")
            null = os.open(os.devnull, os.O_WRONLY)
            for fd in 1, 2:
                os.dup2(null, fd)
            os.closerange(3, stored)
            os.closerange(stored + 1, os.sysconf("SC_OPEN_MAX"))
            self._receive(stored)
        except OSError as error:
            if self.is_incomplete:
                self._directory.report(f"the input cannot be stored: {error}")
        finally:
            os._exit(0)

    def _check_wanted(self) -> None:
        if not self.is_incomplete or self._abandoned.exists():
            sys.exit()

    def _wait_for_input(self) -> None:
        self._check_wanted()
        while not _poll(0, select.POLLIN, 10 * POLL_S):
            self._check_wanted()

    def _wait_sent(self, count: int) -> None:
        while int.from_bytes(self._incomplete.read_bytes(), "big") < count:
            self._check_wanted()
            time.sleep(POLL_S)

    def _receive(self, stored: int) -> None:
        self._wait_for_input()
        size = 0
        if peeked := _peek():
            write_all(stored, peeked, 0)
            size = len(peeked)
            self._wait_sent(1)
            # Another reader may have taken that data meanwhile.
            if _poll(0, select.POLLIN, 0) and (_peek() or b"").startswith(peeked):
                os.read(0, size)
        while True:
            self._wait_for_input()
            if not (data := os.read(0, PIECE)):
                break
            write_all(stored, data, size)
            size += len(data)
            if size > MOST_AHEAD:
                self._wait_sent(size - MOST_AHEAD)
        os.fsync(stored)
        self._incomplete.unlink()
        sync_path(self._directory.path)

    # -- the sender --------------------------------------------------------------------------------

    def send(self) -> None:
        """Copy the stored input to the standard output, a pipe, as it arrives."""
        offset = reported = 0
        # A checkpoint accepts the growth only of a file that is open for writing.
        with self.path.open("rb+", buffering=0) as stored:
            while True:
                is_complete = not self.is_incomplete
                if data := os.pread(stored.fileno(), PIECE // 16, offset):
                    offset += os.write(1, data) if _poll(1, select.POLLOUT, POLL_S) else 0
                elif is_complete or _poll(1, 0, POLL_S):
                    return
                elif self._is_cut_off(stored.fileno(), offset):
                    self._end_job(has_data=offset > 0)
                if (sent := offset - _count_unread(1)) > reported:
                    self._report_sent(sent)
                    reported = sent + PIECE

    def _report_sent(self, count: int) -> None:
        with contextlib.suppress(FileNotFoundError), self._incomplete.open("rb+") as file:
            file.write(count.to_bytes(8, "big"))

    def _is_cut_off(self, stored: int, offset: int) -> bool:
        try:
            fcntl.flock(stored, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return self.is_incomplete and os.fstat(stored).st_size <= offset

    def _end_job(self, *, has_data: bool) -> None:
        """Kill the job once it has read all of a cut-off input, so that it never sees an EOF."""
        if not has_data:
            os.write(1, b"\n")  # only a pipe with data shows whether the job reads
        while _count_unread(1):
            if _poll(1, 0, POLL_S):
                sys.exit()
        self._lost.touch()
        os.killpg(0, signal.SIGKILL)


if __name__ == "__main__":
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    for number in signal.SIGHUP, signal.SIGINT, signal.SIGTERM:
        signal.signal(number, signal.SIG_IGN)
    Input(JobDirectory(Path(sys.argv[1]))).send()

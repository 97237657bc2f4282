# SPDX-License-Identifier: GPL-2.0-or-later
"""A process with one resource of each kind; at SIGUSR1 the process checks them all.

Each check prints its name and "ok", or the fault.
"""

from __future__ import annotations

import ctypes
import mmap
import os
import resource
import select
import signal
import socket
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator

libc = ctypes.CDLL(None, use_errno=True)
checks: dict[str, Iterator[None]] = {}
directory = tempfile.mkdtemp(dir=sys.argv[1] if len(sys.argv) > 1 else "/root")
# Block the signals before there are threads, which inherit the mask.
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1, signal.SIGRTMIN, signal.SIGWINCH})


def check(function: Callable[[], Iterator[None]]) -> None:
    """Have `function`, a generator, set something up now and look at it at SIGUSR1."""
    steps = function()
    next(steps)
    checks[function.__name__] = steps


@check
def file_with_offset() -> Iterator[None]:
    path = f"{directory}/file"
    with open(path, "w+b", buffering=0) as file:
        file.write(b"0123456789")
        file.seek(4)
        other = os.dup(file.fileno())
        yield
        assert file.read(2) == b"45"
        assert os.lseek(other, 0, os.SEEK_CUR) == 6
        file.write(b"xy")
        assert os.pread(other, 20, 0) == b"012345xy89"


@check
def unlinked_file() -> Iterator[None]:
    path = f"{directory}/gone"
    with open(path, "w+b", buffering=0) as file:
        file.write(b"still here")
        os.unlink(path)
        yield
        assert os.pread(file.fileno(), 20, 0) == b"still here"


@check
def private_memory() -> Iterator[None]:
    memory = mmap.mmap(-1, 1 << 20, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    memory[12345:12350] = b"hello"
    yield
    assert memory[12345:12350] == b"hello"
    assert memory[0] == 0


@check
def memory_that_children_do_not_see() -> Iterator[None]:
    memory = mmap.mmap(-1, 4096, flags=mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)
    memory.madvise(18)  # MADV_WIPEONFORK
    memory[0] = 1
    yield
    assert memory[0] == 1
    if (child := os.fork()) == 0:
        os._exit(memory[0])
    assert os.waitpid(child, 0)[1] == 0


@check
def shared_memory() -> Iterator[None]:
    memory = mmap.mmap(-1, 1 << 16)
    memory[5:10] = b"hello"
    yield
    assert memory[5:10] == b"hello"


@check
def shared_file_mapping() -> Iterator[None]:
    with open(f"{directory}/map", "w+b") as file:
        file.truncate(8192)
        memory = mmap.mmap(file.fileno(), 8192)
    memory[4096:4101] = b"hello"
    yield
    assert memory[4096:4101] == b"hello"
    memory[0:2] = b"ok"
    memory.flush()
    with open(f"{directory}/map", "rb") as file:
        assert file.read(2) == b"ok"


@check
def memory_file() -> Iterator[None]:
    fd = os.memfd_create("name")
    os.write(fd, b"in memory")
    os.lseek(fd, 3, os.SEEK_SET)
    yield
    assert os.read(fd, 20) == b"memory"


@check
def threads() -> Iterator[None]:
    begin = threading.Event()
    done: list[int] = []

    def run(number: int) -> None:
        begin.wait()
        done.append(number)

    started = [threading.Thread(target=run, args=(number,)) for number in range(3)]
    for thread in started:
        thread.start()
    yield
    begin.set()
    for thread in started:
        thread.join()
    assert sorted(done) == [0, 1, 2]


@check
def handlers_and_masks() -> Iterator[None]:
    got: list[int] = []
    signal.signal(signal.SIGUSR2, lambda number, _: got.append(number))
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    os.kill(os.getpid(), signal.SIGRTMIN)
    yield
    os.kill(os.getpid(), signal.SIGHUP)
    os.kill(os.getpid(), signal.SIGUSR2)
    assert got == [signal.SIGUSR2]
    assert signal.sigtimedwait({signal.SIGRTMIN}, 0)
    assert not signal.sigtimedwait({signal.SIGRTMIN}, 0)


@check
def interval_timer() -> Iterator[None]:
    ticks: list[int] = []
    signal.signal(signal.SIGALRM, lambda *_: ticks.append(1))
    signal.setitimer(signal.ITIMER_REAL, 0.2, 0.2)
    yield
    before = len(ticks)
    deadline = time.monotonic() + 20
    while len(ticks) < before + 2:
        assert time.monotonic() < deadline
        time.sleep(0.05)
    signal.setitimer(signal.ITIMER_REAL, 0)


@check
def posix_timers() -> Iterator[None]:
    make, delete, get = 222, 226, 224
    number, left = ctypes.c_int(), (ctypes.c_long * 4)()
    silent = (ctypes.c_int * 16)(0, 0, 0, 1)
    # The kernel's timer numbers count deleted timers as well.
    for _ in range(20):
        assert not libc.syscall(make, 1, silent, ctypes.byref(number))
        assert not libc.syscall(delete, number)
    assert not libc.syscall(make, 1, silent, ctypes.byref(number))
    spec = (ctypes.c_long * 4)(1000, 0, 2000, 0)
    assert not libc.syscall(223, number, 0, spec, None)
    yield
    assert not libc.syscall(get, number, left)
    assert left[0] == 1000
    assert 1000 < left[2] < 2000
    other = ctypes.c_int()
    assert not libc.syscall(make, 1, silent, ctypes.byref(other))
    assert other.value != number.value


@check
def alternate_signal_stack() -> Iterator[None]:
    room = ctypes.create_string_buffer(1 << 16)
    wanted = struct.pack("=QixxxxQ", ctypes.addressof(room), 0, len(room))
    found = ctypes.create_string_buffer(len(wanted))
    assert not libc.sigaltstack(wanted, None)
    yield
    assert not libc.sigaltstack(None, found)
    assert found.raw[: len(wanted)] == wanted


@check
def timer_descriptor() -> Iterator[None]:
    fd = libc.timerfd_create(1, 0)
    spec = struct.pack("=4q", 0, 300_000_000, 0, 300_000_000)
    assert not libc.timerfd_settime(fd, 0, spec, None)
    yield
    for _ in range(2):
        assert struct.unpack("=q", os.read(fd, 8))[0] > 0


@check
def event_descriptor_and_epoll() -> Iterator[None]:
    fd, epoll = os.eventfd(3), select.epoll()
    epoll.register(fd, select.EPOLLIN)
    yield
    assert epoll.poll(10) == [(fd, select.EPOLLIN)]
    assert os.eventfd_read(fd) == 3
    assert epoll.poll(0) == []


@check
def signal_descriptor() -> Iterator[None]:
    mask = struct.pack("=Q", 1 << (signal.SIGWINCH - 1))
    fd = libc.signalfd(-1, mask, 0)
    yield
    os.kill(os.getpid(), signal.SIGWINCH)
    assert struct.unpack_from("=I", os.read(fd, 128))[0] == signal.SIGWINCH


@check
def watched_directory() -> Iterator[None]:
    fd = libc.inotify_init()
    assert libc.inotify_add_watch(fd, directory.encode(), 0x100) > 0
    yield
    open(f"{directory}/new", "w").close()
    assert b"new" in os.read(fd, 1000)


@check
def own_pipe() -> Iterator[None]:
    reader, writer = os.pipe()
    os.write(writer, b"under way")
    yield
    os.write(writer, b"!")
    assert os.read(reader, 100) == b"under way!"


@check
def own_socket_pair() -> Iterator[None]:
    one, two = socket.socketpair()
    one.send(b"under way")
    yield
    assert two.recv(100) == b"under way"
    two.send(b"back")
    assert one.recv(100) == b"back"


@check
def limits_and_mask() -> Iterator[None]:
    os.umask(0o137)
    resource.setrlimit(resource.RLIMIT_CORE, (11, 22))
    os.nice(3)
    yield
    assert os.umask(0o22) == 0o137
    assert resource.getrlimit(resource.RLIMIT_CORE) == (11, 22)
    assert os.nice(0) == 3


@check
def directory_it_is_in() -> Iterator[None]:
    os.chdir(directory)
    yield
    assert os.getcwd() == directory
    assert os.path.exists("file")


@check
def relatives() -> Iterator[None]:
    before = os.getpid(), os.getpgrp(), os.getsid(0)
    yield
    assert (os.getpid(), os.getpgrp(), os.getsid(0)) == before


@check
def clocks() -> Iterator[None]:
    monotonic, real = time.monotonic(), time.time()
    yield
    passed = time.monotonic() - monotonic
    assert abs(passed - (time.time() - real)) < 1, passed


print(os.getpid(), "ready", flush=True)
signal.sigwait({signal.SIGUSR1})
for name, steps in checks.items():
    try:
        next(steps, None)
        print(name, "ok")
    except Exception as error:
        print(name, type(error).__name__, error)
print("on", os.uname().nodename)
sys.stdout.flush()
os._exit(0)

# SPDX-License-Identifier: GPL-2.0-or-later
"""State that CRIU would lose, or refuse in words of its own, is reported beforehand."""

from __future__ import annotations

import ctypes
import os
import select
import socket
from pathlib import Path

from ssi.node.migration.obstacles import unsupported
from ssi.node.process.files.processset import ProcessSet
from support.rights import needs

pytestmark = needs("kcmp", "pidfd_getfd")


def find() -> list[str]:
    return [one.reason for one in unsupported.find_obstacles(os.getpid(), ProcessSet(os.getpid()))]


def test_news_of_watched_files(tmp_path: Path) -> None:
    libc = ctypes.CDLL(None)
    fd = libc.inotify_init()
    libc.inotify_add_watch(fd, os.fsencode(tmp_path), 0x100)
    before = find()
    (tmp_path / "new").touch()
    output = [f"descriptor {fd} has unread inotify events"]
    assert [one for one in find() if one not in before] == output
    os.read(fd, 1000)
    assert find() == before
    os.close(fd)


def test_an_epoll_of_what_is_open_elsewhere() -> None:
    reader, writer = os.pipe()
    kept = os.dup(reader)
    with select.epoll() as waiting:
        waiting.register(reader, select.EPOLLIN)
        os.close(reader)
        before = find()
        process = os.fork()
        if process == 0:
            os.close(writer)
            os.read(kept, 1)
            os._exit(0)
        os.close(kept)
        output = [
            f"descriptor {waiting.fileno()} (epoll) watches the closed descriptor {reader}, "
            "whose file another process still has open"
        ]
        assert [one for one in find() if one not in before] == output
        os.close(writer)
        os.waitpid(process, 0)


def test_an_epoll_of_many_descriptors_with_new_numbers() -> None:
    before = find()
    with select.epoll() as waiting:
        counters = [os.eventfd(0) for _ in range(200)]
        kept = [os.dup(fd) for fd in reversed(counters)]
        for fd in counters:
            waiting.register(fd, select.EPOLLIN)
            os.close(fd)
        found = find()
        for fd in kept:
            os.close(fd)
    assert found == before


def test_the_other_end_of_a_pipe_is_under_way() -> None:
    one, other = socket.socketpair()
    reader, writer = os.pipe()
    output = (
        f"descriptor {writer} is a pipe whose other end was sent through a socket "
        "and has not been received yet"
    )
    with one, other:
        socket.send_fds(one, [b"x"], [reader])
        assert output not in find()
        os.close(reader)
        assert output in find()
    os.close(writer)

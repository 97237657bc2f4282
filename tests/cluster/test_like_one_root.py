# SPDX-License-Identifier: GPL-2.0-or-later
"""File calls of two processes give the same results on two nodes as on one.

ORACLE_SEED and ORACLE_RUNS choose other sequences for the long tests, which `-m soak` selects.
"""

import fcntl
import itertools
import os
import secrets

import pytest
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from support.filecalls import calling, wait_for_return
from support.marks import in_soak

LONG_RUNS = int(os.environ.get("ORACLE_RUNS", "300"))
IMMUTABLE, APPEND_ONLY = 0x10, 0x20
OFD_PID = -1
OWNERS = pytest.mark.parametrize(
    "owner", [pytest.param(0, id="root"), pytest.param(2000, id="normal", marks=pytest.mark.slow)]
)


def among(*values):
    return st.sampled_from(values)


NAME = among("f", "/f", "../f", "/a/b", "/a", "/c", "/c/b", "/c/f", "a", "b", "..", "../b", ".")
FD = among(10, 10, 11, 12, 13)
FILE = FD | NAME
SIZE = among(1, 4096, 20000)
FLAGS = among(
    os.O_RDONLY,
    os.O_RDWR | os.O_CREAT,
    os.O_RDWR | os.O_TRUNC,
    os.O_RDWR | os.O_DIRECT,
    os.O_RDWR | os.O_CREAT | os.O_EXCL,
    os.O_RDWR | os.O_APPEND | os.O_DIRECT,
)
LOCKS = among(fcntl.F_SETLK, fcntl.F_GETLK, fcntl.F_OFD_SETLK)
ARGUMENTS = {
    "getcwd": (),
    **dict.fromkeys(("describe", "chdir", "listdir", "setxattr", "removexattr"), (FILE,)),
    **dict.fromkeys(("mkdir", "rmdir", "unlink", "mknod", "readlink"), (NAME,)),
    **dict.fromkeys(("read", "unread", "store", "get_flags", "name_directory"), (FD,)),
    **dict.fromkeys(("copy", "sendfile"), (FD, FD)),
    "link": (NAME, NAME),
    "symlink": (among("f", "/c"), NAME),
    "rename": (NAME, NAME, among(0, 0, 1, 2)),
    "open_as": (FD, NAME, FLAGS),
    "chmod": (FILE, among(0o6777, 0o600, 0o1777, 0o755)),
    "chown": (FILE, among(1000, 0, -1), among(-1, 1000)),
    "utime": (FILE, among(1000, 9000, None)),
    "truncate": (FILE, SIZE),
    "write": (FD, SIZE, among(1, 2)),
    "fallocate": (FD, among(0, 3), SIZE),
    "lseek": (FD, among(0), among(os.SEEK_END, os.SEEK_SET, os.SEEK_HOLE)),
    "set_flags": (FD, among(0, IMMUTABLE, APPEND_ONLY)),
    "setfl": (FD, among(0, os.O_APPEND, os.O_NOATIME)),
    "flock": (FD, among(fcntl.LOCK_EX, fcntl.LOCK_SH, fcntl.LOCK_UN)),
    "lock": (FD, LOCKS, among(fcntl.F_WRLCK, fcntl.F_RDLCK, fcntl.F_UNLCK), among(0, os.SEEK_END)),
}
STEP = among(*ARGUMENTS, *["rename"] * 4).flatmap(
    lambda name: st.tuples(among(0, 1), among(0, 0, 1000), st.just(name), *ARGUMENTS[name])
)
"""The process, its user, the call, and the call's arguments."""

MOVED = [("rename", "/a/b", "/c/b", 0)]
GROWN = [("truncate", "f", 20000)]
KNOWN = {
    "parent": (MOVED, [("unlink", "../f")]),
    "getcwd": (MOVED, [("describe", "/a/b"), ("getcwd",)]),
    "moved on": (MOVED, [("rename", "/c/b", "/b", 0)]),
    "below its child": (MOVED, [("rename", "/a", "a", 0)]),
    "inverted": ([*MOVED, ("rename", "/a", "a", 0)], [("listdir", "a"), ("name_directory", 12)]),
    "removed": ([("unlink", "f"), ("rmdir", "/a/b")], [("getcwd",), ("link", "/f", "f")]),
    "mtime": ([("utime", "f", 1000)], [("write", 10, 1, 1)]),
    "setuid": ([("chmod", "f", 0o4755)], [("chown", 10, 1, 1)]),
    "device": ([("mknod", "null")], [("describe", "null")]),
    "copy": (GROWN, [("setfl", 11, 0), ("copy", 10, 11)]),
    "unread": (GROWN, [("unread", 10)]),
    "append-only": ([("set_flags", 10, APPEND_ONLY)], [("truncate", 10, 1)]),
}
"""What one process does, and then the other. Each sequence has once given different results."""


@pytest.fixture
def pairs(trio):
    with calling(trio, 1, 1, 1, 2) as callers:
        yield callers[:2], callers[2:]


def begin(pair, owner=0):
    top = f"/srv/oracle/{secrets.token_hex(8)}"
    assert [pair[0]("enter", top), pair[0]("chown", "/", owner, -1)] == [None] * 2
    assert [pair[0]("populate", user=owner), pair[1]("enter", top)] == [None] * 2
    assert pair[0]("settle", user=owner) == pair[1]("settle", user=owner)


def compare(pairs, steps, owner=0):
    """The files belong to `owner`, who also makes root's steps."""
    one_node, two_nodes = pairs
    for pair in pairs:
        begin(pair, owner)
    try:
        for who, user, *call in steps:
            # limits.md: a directory that another node has moved and removed has no "..".
            if ".." in str(call) and one_node[who]("is_removed"):
                continue
            right = one_node[who](*call, user=user or owner)
            assert two_nodes[who](*call, user=user or owner) == right, call
    finally:
        right, found = one_node[1]("list_tree"), two_nodes[1]("list_tree")
    assert found == right


@pytest.mark.short
@pytest.mark.parametrize("name", KNOWN)
def test_a_call_after_a_change_by_another_node(pairs, name):
    changes, calls = KNOWN[name]
    compare(pairs, [*((0, 0, *one) for one in changes), *((1, 0, *one) for one in calls)])


@pytest.mark.parametrize("runs", [pytest.param(15, marks=pytest.mark.short), in_soak(LONG_RUNS)])
@OWNERS
def test_random_calls(pairs, runs, owner):
    # A list that may be short shrinks well, and a long one finds more.
    @seed(int(os.environ.get("ORACLE_SEED", "1")))
    @settings(max_examples=runs, database=None, suppress_health_check=list(HealthCheck))
    @given(st.integers(1, 60).flatmap(lambda size: st.lists(STEP, min_size=size, max_size=size)))
    def check(steps):
        compare(pairs, steps, owner)

    check()


RANGE = st.tuples(
    st.just("lock_range"),
    among(10, 11),
    among("SETLK", "OFD_SETLK"),
    among("WR", "RD", "RD", "UN"),
    st.integers(0, 7),
    among(1, 1, 2, 3, 0),
)
REOPEN = [("open_as", fd, "f", os.O_RDWR) for fd in (10, 11)]
TURN = st.tuples(st.lists(RANGE, min_size=1, max_size=8), among([], REOPEN[:1], REOPEN))
"""The locks of one process in a row, and the files that the process closes afterwards."""


def check_conflicts(pairs, who):
    """F_GETLK may name any lock that conflicts. limits.md: or a part, and an OFD lock's PID."""
    right, found = (pair[who]("find_conflicts", 10) for pair in pairs)
    assert [question for question, _ in found] == [question for question, _ in right]
    held = pairs[0][who]("list_locks", 10)
    twin, other = (pair[1 - who]("getpid") for pair in pairs)
    for (asked_kind, asked_start, asked_end), (kind, start, end, pid) in found:
        assert "WR" in {kind, asked_kind}
        assert max(start, asked_start) < min(end, asked_end)
        owners = {
            owner
            for its_kind, its_start, its_end, owner in held
            if its_kind == kind and its_start <= start and end <= its_end
        }
        assert OFD_PID in owners or (twin in owners and pid == other), (found, held)


@pytest.mark.parametrize(
    "runs", [pytest.param(3, marks=pytest.mark.short), in_soak(LONG_RUNS // 10)]
)
@OWNERS
def test_random_locks(trio, pairs, runs, owner):
    """On one node the kernel's own table decides. On two, the locks go to dlm_controld and back."""

    def both(who, *call):
        right, found = (pair[who](*call, user=owner) for pair in pairs)
        assert found == right, call

    @seed(int(os.environ.get("ORACLE_SEED", "1")))
    @settings(max_examples=runs, database=None, suppress_health_check=list(HealthCheck))
    @given(st.lists(TURN, min_size=6, max_size=6))
    def check(turns):
        for pair in pairs:
            begin(pair, owner)
        for who in 0, 1:
            both(who, *REOPEN[1])
        for who, (locks, closes) in zip(itertools.cycle((0, 1)), turns):
            for call in (*locks, ("map_locks", 10)):
                both(who, *call)
            check_conflicts(pairs, who)
            for call in closes:
                both(who, *call)
            if closes == REOPEN:
                wait_for_return(trio, pairs[1][1 - who])

    check()


def race(pair, *calls):
    for caller, call in zip(pair, calls, strict=True):
        caller.send("repeat", 2, *call)
    return [caller.receive() for caller in pair]


@pytest.mark.short
def test_two_nodes_replace_one_file_under_signals(trio):
    with calling(trio, 1, 2) as pair:
        begin(pair)
        pair[1]("interrupt")
        found = race(pair, ("replace", "mine"), ("replace", "yours"))
    assert [set(one) for one in found] == [{"None"}] * 2


@pytest.mark.parametrize(
    ("call", "right"), [(("getcwd",), {"/a/b", "/c/b"}), (("chmod", "../f", 0o644), {"None"})]
)
def test_a_working_directory_that_moves_all_the_time(pairs, call, right):
    begin(pairs[1])
    moved, found = race(pairs[1], ("shuttle", "/a/b", "/c/b"), call)
    assert set(moved) == {"None"}
    assert set(found) <= right


@pytest.mark.parametrize(("flags", "size"), [(os.O_DIRECT, 4096), (0, 1_100_000)])
def test_appends_of_two_nodes_stay_whole(pairs, flags, size):
    begin(pair := pairs[1])
    for caller in pair:
        caller("open_as", 10, "log", os.O_WRONLY | os.O_CREAT | os.O_APPEND | flags)
    for byte, caller in itertools.islice(itertools.cycle(enumerate(pair)), 60):
        caller.send("write", 10, size, byte)
    assert {caller.receive() for caller in pair * 30} == {size}
    assert pair[0]("count_records", "log", size) == 60
    pair[0]("truncate", "log", 0)


@pytest.mark.short
@pytest.mark.parametrize(
    "call", [("truncate", 10, 1), ("fallocate", 10, 0, 20000), ("write", 10, 4096, 1)]
)
def test_a_users_change_ends_setuid_and_sets_the_time_as_on_ext4(pairs, call):
    begin(pair := pairs[1])
    pair[1]("open_as", 10, "f", os.O_RDWR | os.O_DIRECT)
    pair[0]("chmod", "f", 0o4777)
    pair[1](*call, user=1000)
    mode, *_, times = pair[0]("describe", "f")
    assert (mode, times) == ("-rwxrwxrwx", [5000, "now"])


@pytest.mark.short
def test_fanotify_refuses_a_mark_that_would_see_one_node(trio):
    script = """\
import ctypes, errno
libc, REPORT_FID, ADD, MOUNT, MODIFY = ctypes.CDLL(None, use_errno=True), 0x200, 1, 0x10, 2
for group, mark in (REPORT_FID, ADD), (REPORT_FID, ADD | MOUNT), (0, ADD):
    failed = libc.fanotify_mark(libc.fanotify_init(group, 0), mark, MODIFY, -100, b"/srv")
    print(failed and errno.errorcode[ctypes.get_errno()])
"""
    assert trio.python(1, script).split() == ["0", "ENOTSUP", "ENOTSUP"]

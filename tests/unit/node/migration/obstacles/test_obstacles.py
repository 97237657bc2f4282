# SPDX-License-Identifier: GPL-2.0-or-later
"""Obstacles to a move, looked for in real processes."""

from __future__ import annotations

import contextlib
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from ssi.node.base.caller import Caller, read_caller
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.obstacles import obstacles, sharing
from ssi.node.migration.obstacles.obstacles import check_right, list_obstacles
from ssi.node.process.files import descriptors
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.local.confinement import NAMESPACES, Usual
from ssi.node.process.local.remedies import Remedy
from ssi.testing import wait_until
from support.rights import needs

TRY_TREE = " (try `--tree` on a common ancestor)"
HEAD = "import ctypes, os, select, signal, socket, sys, mmap\n"
TAIL = "\nprint('ready', flush=True)\nsys.stdin.read()\n"


@pytest.fixture(autouse=True)
def _root_of_this_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (obstacles, descriptors):
        monkeypatch.setattr(module, "SYSROOT", Path("/"))


def usual() -> Usual:
    """Return the namespaces and the count of filters of this process."""
    status = Path("/proc/self/status").read_text()
    filters = re.search(r"^Seccomp_filters:\s*(\d+)", status, re.MULTILINE)
    namespaces = {name: {Path(f"/proc/self/ns/{name}").stat().st_ino} for name in NAMESPACES}
    return Usual(namespaces, int(filters[1]) if filters else 0)


@contextlib.contextmanager
def running(code: str) -> Iterator[subprocess.Popen[str]]:
    """A process that has run `code`, and waits."""
    with subprocess.Popen(
        ["/usr/bin/python3", "-c", HEAD + code + TAIL],  # a portable build lacks some calls
        cwd="/",
        text=True,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        # Avoid an orphaned process group, which a terminal's signals do not stop.
        process_group=0,
    ) as process:
        try:
            assert process.stdout
            assert process.stdout.readline() == "ready\n"
            yield process
        finally:
            process.kill()


def test_locks(tmp_path: Path) -> None:
    code = f"import fcntl; file = open('{tmp_path}/file', 'w'); fcntl.lockf(file, fcntl.LOCK_EX)"
    assert look(code) == []
    lease = code.replace("lockf(file, fcntl.LOCK_EX)", "fcntl(file, fcntl.F_SETLEASE, 1)")
    assert look(lease) == [f"the process holds a lock on {tmp_path}/file, a lease"]


def list_reasons(pid: int, *arguments, **options) -> list[str]:
    return [one.reason for one in list_obstacles(pid, 2, *arguments, **options)]


def look(code: str) -> list[str]:
    with running(code) as process:
        return list_reasons(process.pid, usual())


def test_a_plain_process_can_move() -> None:
    assert look("") == []


@needs("/proc/PID/map_files")
def test_what_comes_along_is_no_obstacle() -> None:
    assert (
        look(
            "kept = [socket.socketpair(), os.pipe(), select.epoll(), socket.socket(), "
            "os.memfd_create('m'), open('/dev/null'), open('/etc/passwd'), mmap.mmap(-1, 4096)]"
        )
        == []
    )


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (
            "a = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)",
            "descriptor 3 is a netlink socket",
        ),
        (
            "a = socket.socket(socket.AF_UNIX)\n"
            "a.bind('\\0ssi-test-' + str(os.getpid())); a.listen()",
            r"descriptor 3 is a listening Unix socket \(try `--tree`\)",
        ),
        ("a = os.pidfd_open(os.getpid())", "descriptor 3 is of an unsupported type: pidfd"),
        ("a = os.open('/dev/ptmx', os.O_RDWR)", "descriptor 3 is the device /dev(/pts)?/ptmx"),
        ("a = open('/proc/self/auxv')", r"descriptor 3 is local to node2: /proc/\d+/auxv"),
        ("os.chdir('/proc/self/fd')", r"its working directory is local to node2: /proc/\d+/fd"),
        (
            "ctypes.CDLL(None).prctl(38, 1, 0, 0, 0)\n"
            "class F(ctypes.Structure):\n"
            "    _fields_ = [('n', ctypes.c_ushort), ('p', ctypes.c_void_p)]\n"
            "code = (ctypes.c_uint64 * 1)(0x7fff000000000006)\n"
            "assert not ctypes.CDLL(None).prctl(22, 2, ctypes.byref(F(1, ctypes.addressof(code))))",
            "the process has its own seccomp filter",
        ),
        (
            "assert ctypes.CDLL(None).ptrace(0, 0, 0, 0) == 0",
            r"the process is being traced by process \d+",
        ),
    ],
)
def test_an_obstacle_has_a_name(code: str, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    # The files of procfs are not on a node's root.
    monkeypatch.setattr(descriptors, "SYSROOT", Path("/nowhere" if "/proc/self" in code else "/"))
    found = look(code)
    assert any(re.fullmatch(words, line) for line in found), found


@pytest.mark.parametrize(
    ("code", "remedy"),
    [
        ("a = socket.socket(socket.AF_NETLINK, socket.SOCK_RAW)", Remedy.AWAIT_CLOSE),
        ("a = os.open('/dev/ptmx', os.O_RDWR)", Remedy.AWAIT_CLOSE),
        ("os.chdir('/proc/self/fd')", Remedy.AWAIT_CHDIR),
        ("assert ctypes.CDLL(None).ptrace(0, 0, 0, 0) == 0", Remedy.DETACH_DEBUGGER),
        ("a = os.pipe2(os.O_DIRECT)", None),
    ],
)
def test_an_obstacle_has_its_remedy(code: str, remedy: Remedy | None) -> None:
    with running(code) as process:
        assert {one.remedy for one in list_obstacles(process.pid, 2, usual())} == {remedy}


def sleeps(pid: int) -> bool:
    """Return whether a process waits for a signal."""
    return Path(f"/proc/{pid}/syscall").read_text().startswith("34 ")


@pytest.mark.parametrize(
    ("code", "words"),
    [
        ("a, b = socket.socketpair()\nif not os.fork(): a.close(); signal.pause()\nb.close()", []),
        (
            "a, b = socket.socketpair()\nif not os.fork(): signal.pause()\nb.close()",
            ["descriptor 3 is a Unix socket that process {child} also has open" + TRY_TREE],
        ),
        (
            "a, b = socket.socketpair()\nif not os.fork(): b.close(); signal.pause()",
            ["descriptor 3 is a Unix socket that process {child} also has open" + TRY_TREE],
        ),
        (
            "a, b = socket.socketpair(type=socket.SOCK_SEQPACKET)\n"
            "if not os.fork(): a.close(); signal.pause()\nb.close()",
            [],
        ),
        (
            "a, b = socket.socketpair(); socket.send_fds(b, [b'x'], [0])\n"
            "if not os.fork(): a.close(); signal.pause()\nb.close()",
            [
                "descriptor 3 is a Unix socket with descriptors in transit "
                "that have not been received yet"
            ],
        ),
        (
            "a, b = socket.socketpair(); a.setsockopt(1, socket.SO_PASSCRED, 1)\n"
            "if not os.fork(): a.close(); signal.pause()\nb.close()",
            ["descriptor 3 is a Unix socket that receives credentials (SO_PASSCRED)"],
        ),
        (
            "c = socket.socket(socket.AF_UNIX)\n"
            "c.bind('\\0ssi-test-' + str(os.getpid())); c.listen()\n"
            "a = socket.socket(socket.AF_UNIX); a.connect(c.getsockname())\n"
            "d, _ = c.accept(); c.close()\n"
            "if not os.fork(): a.close(); signal.pause()\nd.close()",
            [
                "descriptor 4 is a Unix socket connected through the name @ssi-test-{parent}"
                + TRY_TREE
            ],
        ),
    ],
    ids=["a-pair", "shared", "both", "messages", "descriptors", "credentials", "a-name"],
)
@needs("pidfd_getfd")
def test_a_pair_with_another_process(
    code: str, words: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(descriptors, "origin_of", lambda _: 1)
    with running(code) as process:
        child = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        wait_until(lambda: sleeps(child), "the child has done its part")
        found = list_reasons(process.pid, usual())
        saved = list_reasons(process.pid, usual(), to_leave=False)
        os.kill(child, signal.SIGKILL)
        assert found == [word.format(child=child, parent=process.pid) for word in words]
        if "if not os.fork(): a.close()" in code and "_UNIX" not in code:
            assert saved == [
                "descriptor 3 is a Unix socket connected to another process" + TRY_TREE
            ]


CLONE = """
if ctypes.CDLL(None).syscall(56, {flags} | signal.SIGCHLD, 0, 0, 0, 0) == 0: signal.pause()
"""


@pytest.mark.parametrize(
    ("code", "words"),
    [
        (
            "a = mmap.mmap(-1, 4096)",
            "the process shares anonymous memory with process {child}" + TRY_TREE,
        ),
        ("a = mmap.mmap(-1, 4096, mmap.MAP_PRIVATE | mmap.MAP_ANONYMOUS)", ""),
        (
            "a = os.memfd_create('m')",
            "the process shares the memory /memfd:m with process {child}" + TRY_TREE,
        ),
        (
            "b = os.memfd_create('m'); os.ftruncate(b, 9); a = mmap.mmap(b, 9); os.close(b)",
            "the process shares the memory /memfd:m with process {child}" + TRY_TREE,
        ),
        (
            "a = os.eventfd(0)",
            "descriptor 3 is an eventfd that process {child} also has open" + TRY_TREE,
        ),
        (
            "a = select.epoll()",
            "descriptor 3 is an epoll instance that process {child} also has open" + TRY_TREE,
        ),
        (
            "a = ctypes.CDLL(None).inotify_init()",
            "descriptor 3 is an inotify instance that process {child} also has open" + TRY_TREE,
        ),
        (
            "a = ctypes.CDLL(None).timerfd_create(0, 0)",
            "descriptor 3 is a timerfd that process {child} also has open" + TRY_TREE,
        ),
    ],
)
@needs("kcmp", "pidfd_getfd", "/proc/PID/map_files")
def test_what_a_child_has_as_well(code: str, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    check_shared(f"{code}\nif not os.fork(): signal.pause()", words, monkeypatch)


@pytest.mark.parametrize(
    ("flags", "words"),
    [
        (0x400, "the process shares its descriptor table with process {child}" + TRY_TREE),
        (0x200, "the process shares its working directory with process {child}" + TRY_TREE),
        (0, ""),
    ],
)
@needs("kcmp")
def test_a_table_that_a_child_has_as_well(
    flags: int, words: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    check_shared(CLONE.format(flags=flags), words, monkeypatch)


@needs("kcmp", "/proc/PID/map_files")
def test_one_reason_for_all_processes_that_share(monkeypatch: pytest.MonkeyPatch) -> None:
    code = "a, b = mmap.mmap(-1, 4096), os.eventfd(0)" + "\nif not os.fork(): signal.pause()" * 3
    with running(code) as process:
        listed = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text()
        children = sorted(map(int, listed.split()))
        monkeypatch.setattr(descriptors, "origin_of", lambda pid: int(pid in children))
        found = list_reasons(process.pid, usual())
        os.killpg(process.pid, signal.SIGKILL)
    assert found == [
        f"descriptor 3 is an eventfd that process {children[0]} and 2 more also have open"
        + TRY_TREE,
        f"the process shares anonymous memory with process {children[0]} and 2 more{TRY_TREE}",
    ]


def check_shared(code: str, words: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check that an object shared with a child keeps a process from moving until the child ends."""
    with running(code) as process:
        child = int(Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text())
        monkeypatch.setattr(descriptors, "origin_of", lambda pid: int(pid == child))
        wait_until(lambda: sleeps(child), "the child has done its part")
        assert list_reasons(process.pid, usual()) == ([words.format(child=child)] if words else [])
        os.kill(child, signal.SIGKILL)
        wait_until(lambda: state_of(child) == "Z", "the child has ended")
        assert list_reasons(process.pid, usual()) == []


def state_of(pid: int) -> str:
    """Return a process's state, as in /proc."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]


ONE_AFTER_ANOTHER = """
counter = os.eventfd(0)
while True:
    child = os.fork() or os._exit(len(os.read(0, 1)))
    print("ready", flush=True)
    os.waitpid(child, 0)
"""


@needs("kcmp")
def test_a_child_that_has_just_been_forked_does_not_count(monkeypatch):
    with running(ONE_AFTER_ANOTHER) as process:
        listed = Path(f"/proc/{process.pid}/task/{process.pid}/children")
        monkeypatch.setattr(sharing, "list_others", lambda _: map(int, listed.read_text().split()))

        def replace_child(_seconds):
            print(end="x", file=process.stdin, flush=True)
            assert process.stdout.readline() == "ready\n"

        assert list(sharing.find_obstacles(process.pid, ProcessSet(process.pid)))
        monkeypatch.setattr(sharing.time, "sleep", replace_child)
        assert not list(sharing.find_obstacles(process.pid, ProcessSet(process.pid)))


def test_who_has_ended_has_none() -> None:
    with subprocess.Popen(["true"]) as process:
        os.waitid(os.P_PID, process.pid, os.WEXITED | os.WNOWAIT)
        with pytest.raises(ProcessLookupError):
            list_reasons(process.pid, usual())
    with pytest.raises(ProcessLookupError):
        list_reasons(process.pid, usual())


def test_only_the_owner_may() -> None:
    me = read_caller(os.getpid())
    check_right(os.getpid(), me)
    stranger = Caller(1, (4711, 4711, 4711), (1, 1, 1), ())
    with pytest.raises(CannotMove, match="belongs to another user"):
        check_right(os.getpid(), stranger)


def test_a_descriptor_that_is_reused_during_the_inspection() -> None:
    code = """\
import threading
def reuse():
    line, file = socket.socket(), open("/dev/null")
    while True:
        os.dup2(line.fileno(), 20)
        os.dup2(file.fileno(), 20)
threading.Thread(target=reuse, daemon=True).start()"""
    with running(code) as process:
        for _ in range(20):
            found = list_reasons(process.pid, usual())
            assert all(one.startswith("descriptor ") for one in found), found


def test_files_that_change_at_each_look_are_left_to_the_frozen_look() -> None:
    def read_closed(pid, _):
        return [os.readlink(f"/proc/{pid}/fd/999")]

    with running("") as process:
        assert list_reasons(process.pid, usual(), read_closed) == []
        frozen = Usual(usual().namespaces, usual().filters, tracer=1)
        [reason] = list_reasons(process.pid, frozen, read_closed)
    assert reason.startswith("the process cannot be inspected: ")
    assert "/fd/999" in reason


def test_a_lasting_obstacle_is_named_although_files_change_at_each_look() -> None:
    def read_closed(pid, _):
        return [os.readlink(f"/proc/{pid}/fd/999")]

    with running("import os; os.chdir('/proc/self/fd')") as process:
        lasting = list_reasons(process.pid, usual())
        assert lasting
        assert list_reasons(process.pid, usual(), read_closed) == lasting

# SPDX-License-Identifier: GPL-2.0-or-later
"""Two real I/O proxies under ASan and UBSan; the test plays ssid and the kernel's channel.

Node 1 is the home of the objects, and shares the test's IPC namespace. Node 2 calls.
"""

# ruff: noqa: PT019 - the I/O proxies are no fixtures

from __future__ import annotations

import contextlib
import ctypes
import dataclasses
import errno
import os
import random
import select
import signal
import socket
import struct
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from ssi.node.ioproxy.frames import (
    FRAME_GHOST,
    KIND_SHIFT,
    Flag,
    Frame,
    ObjectKind,
    ObjectOperation,
    Type,
)
from support import ioproxies, sandbox
from support.ioproxies import QUEUE, IoProxy, pack_caller, pack_fuse, pack_io, pack_name

CREATE, NOWAIT, UNDO = 0o1600, 0o4000, 0x1000
GETVAL, GETNCNT, SETVAL = 12, 14, 16
DATA = random.Random(1).randbytes(100_000)
GHOST = 1 << 20
"""The first end of a ghost; also the handle that leads there."""


@pytest.fixture(scope="module")
def program(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return ioproxies.compile_ioproxy(tmp_path_factory.mktemp("porter"))


def confined(scenario: Callable[[IoProxy, IoProxy], None]) -> Callable[[Path], None]:
    """Make a test that runs the scenario in a sandbox, and checks that both I/O proxies survive."""

    def run() -> None:
        nodes = IoProxy(1), IoProxy(2, "unshare", "--ipc")
        scenario(*nodes)
        for ioproxy in nodes:
            ioproxy.ping()

    return lambda program: sandbox.run_confined(program, run)


def add_ghost(home: IoProxy, fd: int) -> int:
    """Move a descriptor to a ghost; return its end."""
    home.call(
        ObjectKind.FILE,
        ObjectOperation.OPEN,
        end=GHOST | FRAME_GHOST,
        value=ioproxies.start_ghost(fd),
    )
    os.close(fd)
    return GHOST | fd


def add_relay(ioproxy: IoProxy, far: int, handle: int = 0) -> tuple[int, socket.socket]:
    """Start a relay that has read ahead; return its number and the process's socket."""
    Path("/state").write_bytes(ioproxies.pack_relay(incoming=b"ahead "))
    end = ioproxy.call(
        ObjectKind.RELAY, ObjectOperation.OPEN, [far], result=handle, data=b"/state"
    ).result
    ioproxy.call(ObjectKind.RELAY, ObjectOperation.CONTINUE, end=end)
    return end, ioproxy.take_socket()


def pack_snapshot(number: int, name: bytes = b"") -> bytes:
    """Return the header of an object's snapshot."""
    return struct.pack("QQII", 1, number, 1, len(name)) + name


def read_all(connection: socket.socket) -> bytes:
    return b"".join(iter(lambda: connection.recv(1 << 16), b""))


def exchange(one: socket.socket, other: socket.socket, ahead: bytes = b"") -> None:
    """Send data and its end both ways."""
    for sender, receiver, expected in ((one, other, DATA), (other, one, ahead + DATA)):
        sender.sendall(DATA)
        sender.shutdown(socket.SHUT_WR)
        assert read_all(receiver) == expected


def call_ipc(far: IoProxy, operation: int, end: int, data: bytes = b"", **fields: int) -> Frame:
    return far.call(
        ObjectKind.IPC, operation, owner=1, end=end, data=pack_caller() + data, **fields
    )


@confined
def test_the_sandbox_has_nothing_of_the_host(*_: IoProxy) -> None:
    assert socket.if_nameindex()[0] == (1, "lo")
    assert len(list(Path("/proc").glob("[0-9]*"))) == 3
    assert not {"etc", "home", "sys", "tmp"} & {path.name for path in Path("/").iterdir()}
    assert os.statvfs("/usr").f_flag & os.ST_RDONLY
    assert not os.access("/proc/sys/kernel/core_pattern", os.W_OK)


@pytest.mark.parametrize(
    ("fault", "report"),
    [("free(p); return *p", "heap-use-after-free"), ("return n + 2147483647", "integer overflow")],
)
def test_a_report_of_a_sanitizer_fails_the_test(tmp_path: Path, fault: str, report: str) -> None:
    source = tmp_path / "faulty.c"
    source.write_text(f"#include <stdlib.h>\nint main(int n) {{ char *p = malloc(n); {fault}; }}")
    faulty = sandbox.compile_sanitized([source], tmp_path / "faulty")
    with pytest.raises(pytest.fail.Exception, match=report):
        sandbox.run_confined(faulty, lambda: sandbox.start("/faulty").wait())


@confined
def test_a_large_write_to_a_pipe_waits_for_the_reader(home: IoProxy, far: IoProxy) -> None:
    reader, writer = os.pipe()
    end = add_ghost(home, writer)
    writing = far.begin(ObjectKind.FILE, ObjectOperation.WRITE, owner=1, end=end, data=DATA)
    assert os.fdopen(reader, "rb").read(len(DATA)) == DATA
    assert far.expect(Type.ANSWER, writing).result == len(DATA)
    assert (
        far.call(ObjectKind.FILE, ObjectOperation.WRITE, owner=1, end=end, data=b"x").result
        == -errno.EPIPE
    )


@confined
def test_a_read_can_be_cancelled_and_fails_with_its_home(home: IoProxy, far: IoProxy) -> None:
    end = add_ghost(home, os.pipe()[0])
    first, second = (
        far.begin(ObjectKind.FILE, ObjectOperation.READ, owner=1, end=end, value=9) for _ in "12"
    )
    far.ping(owner=1)
    far.send(Frame(Type.CANCEL, flags=Flag.THERE, owner=1, id=first))
    assert far.expect(Type.ANSWER, first).result == -errno.EINTR
    far.set_peers(2)
    assert far.expect(Type.ANSWER, second).result == -errno.EIO


@confined
def test_the_next_ioproxy_gives_no_end_an_earlier_number(home: IoProxy, _far: IoProxy) -> None:
    """Another node may still use a killed I/O proxy's number, and must not reach another file."""

    def open_fifo() -> int:
        return home.call(
            ObjectKind.FIFO, ObjectOperation.OPEN, value=os.O_RDWR, data=pack_name(5)
        ).result

    os.mkfifo("/root/5")
    earlier = [open_fifo() for _ in range(200)]
    home.replace()
    assert open_fifo() > max(earlier) > 0


@confined
def test_a_holder_serves_a_file(home: IoProxy, far: IoProxy) -> None:
    end = add_ghost(home, os.open("/file", os.O_RDWR | os.O_CREAT))
    assert (
        far.call(ObjectKind.FILE, ObjectOperation.WRITE, owner=1, end=end, data=b"one two").result
        == 7
    )
    assert far.call(ObjectKind.FILE, ObjectOperation.SEEK, owner=1, end=end, result=4).result == 4
    assert far.call(ObjectKind.FILE, ObjectOperation.READ, owner=1, end=end, value=9).data == b"two"


@confined
def test_the_kernel_reads_a_foreign_fifo(home: IoProxy, far: IoProxy) -> None:
    os.mkfifo("/root/5")
    opening = far.begin(
        ObjectKind.FIFO, ObjectOperation.OPEN, owner=1, value=os.O_RDONLY, data=pack_name(5)
    )
    Path("/root/5").write_bytes(b"hello")
    end, handle = far.expect(Type.ANSWER, opening).result, ObjectKind.FIFO << KIND_SHIFT | 1
    far.send(Frame(Type.ROUTE, id=handle, owner=1, end=end))
    kernel = far.open_channel()
    for unique, data in ((2, b"hello"), (4, b"")):
        kernel.send(pack_fuse(ioproxies.FUSE_READ, unique, pack_io(handle, 100)))
        assert kernel.recv(999) == struct.pack("IiQ", 16 + len(data), 0, unique) + data
    home.connect()
    assert home.expect(Type.HELD).data == pack_name(5)
    home.set_peers(1)
    assert home.expect(Type.GONE).end == end


@confined
def test_a_device_opens_only_below_dev(_home: IoProxy, far: IoProxy) -> None:
    def open_device(path: bytes) -> int:
        data = pack_caller(sandbox.USER) + path
        return far.call(
            ObjectKind.DEVICE, ObjectOperation.OPEN, owner=1, value=os.O_RDWR, data=data
        ).result

    assert open_device(b"../porter") == -errno.EXDEV
    end = open_device(b"pts/ptmx")
    assert (
        far.call(ObjectKind.DEVICE, ObjectOperation.WRITE, owner=1, end=end, data=b"echo").result
        == 4
    )
    assert far.call(ObjectKind.DEVICE, ObjectOperation.READ, owner=1, end=end, value=1).data == b"e"
    assert far.call(ObjectKind.DEVICE, ObjectOperation.CLOSE, owner=1, end=end).result == 0


@confined
def test_a_relay_carries_a_stream_across_a_freeze(home: IoProxy, far: IoProxy) -> None:
    peer, theirs = socket.socketpair()
    handle = add_ghost(home, theirs.detach())
    far.send(Frame(Type.ROUTE, id=GHOST, owner=1, end=GHOST))
    end, process = add_relay(far, os.pipe()[0], handle)
    frozen = far.call(
        ObjectKind.RELAY, ObjectOperation.FREEZE, [process.fileno()], end=end, data=b"/frozen"
    )
    assert (frozen.result, Path("/frozen").read_bytes()) == (0, ioproxies.pack_relay())
    far.call(ObjectKind.RELAY, ObjectOperation.CONTINUE, end=end)
    exchange(process, peer, b"ahead ")
    assert far.expect(Type.GONE).end == end


@confined
def test_a_relay_carries_a_stream_within_one_node(home: IoProxy, _far: IoProxy) -> None:
    peer, theirs = socket.socketpair()
    end, process = add_relay(home, theirs.fileno())
    exchange(process, peer, b"ahead ")
    assert home.expect(Type.GONE).end == end


@confined
def test_a_link_carries_a_connection_to_a_named_socket(home: IoProxy, far: IoProxy) -> None:
    server = socket.create_server("/root/6", family=socket.AF_UNIX)
    link, lines = ioproxies.pack_link(socket.SOCK_STREAM, 9), socket.socketpair()
    connect, listen = link + pack_name(6) + bytes(116), link + struct.pack("II", os.getpid(), 0)
    assert (
        home.call(ObjectKind.SOCKET, ObjectOperation.CONNECT, end=3, value=1, data=connect).result
        == 0
    )
    home.call(ObjectKind.SOCKET, ObjectOperation.CARRY, [lines[0].fileno()], end=3)
    far.call(
        ObjectKind.SOCKET, ObjectOperation.LISTEN, [lines[1].fileno()], end=3, value=2, data=listen
    )
    client = socket.socket(socket.AF_UNIX)
    client.connect(f"\0ssi.{9:016x}")
    exchange(client, server.accept()[0])
    assert far.expect(Type.GONE).end == 3


@confined
def test_a_system_v_queue_blocks_checks_rights_and_is_removed(home: IoProxy, far: IoProxy) -> None:
    end = QUEUE | call_ipc(far, ObjectOperation.GET, QUEUE | 77, value=CREATE).result
    message = struct.pack("q", 3) + b"text"
    waiting = far.begin(
        ObjectKind.IPC, ioproxies.MSGRCV, owner=1, end=end, size=99, data=pack_caller()
    )
    data = pack_caller(sandbox.USER) + message
    assert (
        far.call(ObjectKind.IPC, ioproxies.MSGSND, owner=1, end=end, data=data).result
        == -errno.EACCES
    )
    assert call_ipc(far, ioproxies.MSGSND, end, message).result == 0
    assert far.expect(Type.ANSWER, waiting).data == message
    removal = far.begin(
        ObjectKind.IPC, ObjectOperation.CONTROL, owner=1, end=end, data=pack_caller()
    )
    assert home.expect(Type.REMOVED).value == 77
    home.send(Frame(Type.CLEARED, ObjectKind.IPC, end=end))
    assert far.expect(Type.ANSWER, removal).result == 0
    assert call_ipc(far, ObjectOperation.GET, QUEUE | 77).result == -errno.ENOENT


@confined
def test_an_heir_restores_a_system_v_queue(_home: IoProxy, far: IoProxy) -> None:
    end = QUEUE | call_ipc(far, ObjectOperation.GET, QUEUE | 77, value=CREATE).result
    message = struct.pack("q", 3) + b"text"
    call_ipc(far, ioproxies.MSGSND, end, message)
    far.set_peers(2)
    far.ping()
    snapshot = Path(f"/run/ssi/objects/{ObjectKind.IPC:d}-{end:016x}").read_bytes()[4:]
    assert far.call(ObjectKind.IPC, ObjectOperation.RESTORE, data=snapshot).result == 77
    answer = far.call(ObjectKind.IPC, ioproxies.MSGRCV, end=end, size=99, data=pack_caller())
    assert answer.data == message


def restore_with_a_kill(heir: IoProxy, kind: ObjectKind, snapshot: bytes) -> None:
    """Kill the I/O proxy after the first message, and repeat the call to the next two."""
    Path("/kill").touch()
    heir.begin(kind, ObjectOperation.RESTORE, value=1, data=snapshot)
    assert heir.socket.recv(1) == b""
    for _ in range(2):
        heir.replace()
        heir.call(kind, ObjectOperation.RESTORE, value=1, data=snapshot)


@confined
def test_a_system_v_queue_is_whole_after_a_kill_in_its_restore(
    home: IoProxy, _far: IoProxy
) -> None:
    about = struct.pack("9I", 79, 0o600, 0, 0, 0, 0, 3, 16384, 0)
    messages = b"".join(struct.pack("qII", 1, 1, 0) + text for text in (b"a", b"b", b"c"))
    restore_with_a_kill(home, ObjectKind.IPC, pack_snapshot(QUEUE | 9) + about + messages)
    receive = {"end": QUEUE | 9, "size": 9, "value": NOWAIT, "data": pack_caller()}
    answers = [home.call(ObjectKind.IPC, ioproxies.MSGRCV, **receive) for _ in range(4)]
    assert [answer.data[8:9] for answer in answers] == [b"a", b"b", b"c", b""]


@confined
def test_a_posix_queue_is_whole_after_a_kill_in_its_restore(home: IoProxy, _far: IoProxy) -> None:
    about = struct.pack("8I", 0o600, 0, 0, 5, 64, 3, 0, 0)
    messages = b"".join(struct.pack("II", 0, 1) + text for text in (b"a", b"b", b"c"))
    restore_with_a_kill(home, ObjectKind.QUEUE, pack_snapshot(9, b"q") + about + messages)
    local = sandbox.call_libc("mq_open", b"/q", os.O_RDONLY)
    assert os.read(local, 99).split()[0] == b"QSIZE:3"


@confined
def test_a_system_v_queue_that_cannot_be_filled_is_removed(home: IoProxy, far: IoProxy) -> None:
    about = struct.pack("9I", 79, 0o600, 0, 0, 0, 0, 2, 16384, 0)
    data = pack_snapshot(QUEUE | 9) + about + struct.pack("qII", 1, 0, 0)
    assert home.call(ObjectKind.IPC, ObjectOperation.RESTORE, data=data).result == -errno.EIO
    assert call_ipc(far, ObjectOperation.GET, QUEUE | 79).result == -errno.ENOENT


@confined
def test_the_next_ioproxy_of_an_heir_makes_later_snapshots(_home: IoProxy, far: IoProxy) -> None:
    """A node that has run for longer has higher versions, which its heir takes over."""
    end = QUEUE | call_ipc(far, ObjectOperation.GET, QUEUE | 77, value=CREATE).result
    message, inherited = struct.pack("q", 3) + b"text", 1 << 62
    call_ipc(far, ioproxies.MSGSND, end, message)
    far.set_peers(2)
    far.ping()
    snapshot = Path(f"/run/ssi/objects/{ObjectKind.IPC:d}-{end:016x}").read_bytes()[4:]
    far.call(
        ObjectKind.IPC, ObjectOperation.RESTORE, data=struct.pack("Q", inherited) + snapshot[8:]
    )
    for _ in range(2):
        far.replace()
        answer = far.call(
            ObjectKind.IPC, ObjectOperation.RESTORE, data=snapshot
        )  # answered with a new one
        (version,) = struct.unpack_from("Q", answer.replica)
        assert version > inherited
        inherited = version


@confined
def test_the_end_of_a_process_undoes_its_semop(_home: IoProxy, far: IoProxy) -> None:
    end = call_ipc(far, ObjectOperation.GET, 78, value=CREATE, result=1).result
    assert call_ipc(far, ioproxies.SEMOP, end, struct.pack("Hhh", 0, 2, UNDO)).result == 0
    assert call_ipc(far, ObjectOperation.CONTROL, end, value=GETVAL).result == 2
    data = pack_caller(pid=8) + struct.pack("Hhh", 0, 0, 0)
    zero = far.begin(ObjectKind.IPC, ioproxies.SEMOP, owner=1, end=end, result=-1, data=data)
    call_ipc(far, ObjectOperation.ENDED, 0, value=7)
    assert far.expect(Type.ANSWER, zero).result == 0
    assert call_ipc(far, ObjectOperation.CONTROL, end, value=GETVAL).result == 0


@confined
def test_a_posix_queue_notifies_and_sorts_by_priority(_home: IoProxy, far: IoProxy) -> None:
    def call(operation: int, **fields: object) -> Frame:
        return far.call(ObjectKind.QUEUE, operation, owner=1, **fields)

    local = sandbox.call_libc("mq_open", b"/q", os.O_RDWR | os.O_CREAT, 0o600, None)
    end = call(ObjectOperation.OPEN, value=os.O_RDWR, data=pack_caller() + b"q").result
    assert call(ObjectOperation.NOTIFY, end=end, value=1).result == 0
    for priority, text in ((1, b"low"), (5, b"high")):
        assert call(ioproxies.SEND, end=end, value=priority, data=text).result == 0
    assert call(ObjectOperation.AWAIT, end=end).result == 1
    assert select.select([local], [], [], 0)[0]
    answers = [call(ioproxies.RECEIVE, end=end, value=8192) for _ in "12"]
    assert [(answer.value, answer.data) for answer in answers] == [(5, b"high"), (1, b"low")]
    assert call(ObjectOperation.CLOSE, end=end).result == 0


@confined
def test_a_repeated_call_runs_once(home: IoProxy, _far: IoProxy) -> None:
    reader, writer = os.pipe()
    call = Frame(
        Type.CALL, ObjectKind.FILE, ObjectOperation.WRITE, end=add_ghost(home, writer), data=b"once"
    )
    for _line in range(2):
        with ioproxies.connect_as_peer(2, 1) as line:
            line.sendall(call.pack())
            assert Frame.unpack(ioproxies.receive_frame(line)).result == 4
    assert os.read(reader, 99) == b"once"


# -- System V calls that are repeated after a kill of the I/O proxy --------------------------------


def ipc_call(number, operation, end, data=b"", **fields):
    return Frame(
        Type.CALL,
        ObjectKind.IPC,
        operation,
        id=number,
        end=end,
        data=pack_caller(sandbox.USER) + data,
        **fields,
    )


def call_without_receipt(call):
    """Call node 1 as the I/O proxy of node 2, but do not confirm that the answer has arrived."""
    with ioproxies.connect_as_peer(2, 1) as line:
        line.sendall(call.pack())
        return Frame.unpack(ioproxies.receive_frame(line))


def leave_waiting(call):
    """Begin a call on node 1 as the I/O proxy of node 2, and return once node 1 has read it."""
    with ioproxies.connect_as_peer(2, 1) as line:
        line.sendall(call.pack() + Frame(Type.CALL, ObjectKind.PROCESS, id=99).pack())
        assert Frame.unpack(ioproxies.receive_frame(line)).id == 99


def create_queue():
    return sandbox.call_libc("msgget", 0, 0o1666)


def create_semaphore(value):
    semaphore = sandbox.call_libc("semget", 0, 1, 0o1666)
    sandbox.call_libc("semctl", semaphore, 0, SETVAL, value)
    return semaphore


def take_messages(queue):
    texts, room = [], ctypes.create_string_buffer(99)
    with contextlib.suppress(OSError):
        while True:
            length = sandbox.call_libc("msgrcv", queue, room, 91, ctypes.c_long(0), NOWAIT)
            texts.append(room.raw[8 : 8 + length])
    return texts


def wait_for_semaphore(semaphore, command, expected):
    deadline = time.monotonic() + sandbox.TIMEOUT_S
    while sandbox.call_libc("semctl", semaphore, 0, command) != expected:
        assert time.monotonic() < deadline
        time.sleep(0.005)


MESSAGE = struct.pack("q", 1) + b"text"


@confined
def test_the_next_ioproxy_does_not_send_a_message_again(home, _far):
    queue = create_queue()
    for _ in range(2):
        assert (
            call_without_receipt(ipc_call(1, ioproxies.MSGSND, QUEUE | queue, MESSAGE)).result == 0
        )
        home.replace()
    assert take_messages(queue) == [b"text"]


@confined
def test_the_next_ioproxy_returns_the_message_that_a_call_has_taken(home, _far):
    queue = create_queue()
    for text in (b"first", b"other"):
        sandbox.call_libc("msgsnd", queue, struct.pack("q", 1) + text, 5, 0)
    for _ in range(2):
        answer = call_without_receipt(ipc_call(1, ioproxies.MSGRCV, QUEUE | queue, size=99))
        assert answer.data[8 : 8 + answer.result] == b"first"
        home.replace()
    assert take_messages(queue) == [b"other"]


@confined
def test_a_kill_within_the_system_call_is_reported(home, _far):
    queue = create_queue()
    call = ipc_call(1, ioproxies.MSGSND, QUEUE | queue, MESSAGE)
    call = dataclasses.replace(call, data=pack_caller() + MESSAGE)  # root may remove /kill
    Path("/kill").touch()
    with pytest.raises(ConnectionResetError):
        call_without_receipt(call)
    home.replace()
    assert call_without_receipt(call).result == -errno.EIO
    assert take_messages(queue) == [b"text"]


@confined
def test_the_next_ioproxy_completes_a_removal(home, _far):
    end = QUEUE | sandbox.call_libc("msgget", 77, CREATE)
    removal = dataclasses.replace(ipc_call(1, ObjectOperation.CONTROL, end), data=pack_caller())
    leave_waiting(removal)
    assert home.expect(Type.REMOVED).value == 77
    home.replace()
    with ioproxies.connect_as_peer(2, 1) as line:
        line.sendall(removal.pack())
        assert home.expect(Type.REMOVED).value == 77
        home.send(Frame(Type.CLEARED, ObjectKind.IPC, end=end))
        assert Frame.unpack(ioproxies.receive_frame(line)).result == 0


def check_wait_across_kill(home, flags, *, ends_before):
    """The wait for one of three units ends while there is no I/O proxy, or after the restart."""
    semaphore = create_semaphore(0)
    call = ipc_call(1, ioproxies.SEMOP, semaphore, struct.pack("Hhh", 0, -1, flags), result=-1)
    leave_waiting(call)
    wait_for_semaphore(semaphore, GETNCNT, 1)
    home.kill()
    if ends_before:
        sandbox.call_libc("semctl", semaphore, 0, SETVAL, 3)
        wait_for_semaphore(semaphore, GETVAL, 2)
        home.start()
    else:
        home.start()
        leave_waiting(call)
        wait_for_semaphore(semaphore, GETNCNT, 1)
        sandbox.call_libc("semctl", semaphore, 0, SETVAL, 3)
    assert call_without_receipt(call).result == 0
    assert sandbox.call_libc("semctl", semaphore, 0, GETVAL) == 2


@pytest.mark.parametrize("flags", [0, UNDO])
@pytest.mark.parametrize("ends_before", [False, True])
def test_a_waiting_semop_takes_effect_once(program, flags, ends_before):
    confined(lambda home, _far: check_wait_across_kill(home, flags, ends_before=ends_before))(
        program
    )


@confined
def test_a_semaphore_stays_locked_until_its_process_ends(home, _far):
    semaphore = create_semaphore(2)
    lock = ipc_call(1, ioproxies.SEMOP, semaphore, struct.pack("Hhh", 0, -1, UNDO))
    assert call_without_receipt(lock).result == 0
    for _ in range(2):
        home.replace()
        assert sandbox.call_libc("semctl", semaphore, 0, GETVAL) == 1
    assert call_without_receipt(lock).result == 0
    assert sandbox.call_libc("semctl", semaphore, 0, GETVAL) == 1
    call_without_receipt(ipc_call(2, ObjectOperation.ENDED, 0, value=7))
    wait_for_semaphore(semaphore, GETVAL, 2)


@confined
def test_a_node_that_is_lost_between_two_ioproxies_releases_its_semaphore(home, _far):
    semaphore = create_semaphore(1)
    call_without_receipt(ipc_call(1, ioproxies.SEMOP, semaphore, struct.pack("Hhh", 0, -1, UNDO)))
    home.kill()
    home.start(peers=[1])
    wait_for_semaphore(semaphore, GETVAL, 1)


def kill_child(name):
    """Kill the only process that has this name."""
    [pid] = [
        int(path.parent.name)
        for path in Path("/proc").glob("[0-9]*/comm")
        if path.read_text() == f"{name}\n"
    ]
    os.kill(pid, signal.SIGKILL)


@confined
def test_a_call_is_not_repeated_if_its_worker_is_killed(_home, _far):
    """A program would repeat a call that fails with EINTR."""
    queue = create_queue()
    call = ipc_call(1, ioproxies.MSGSND, QUEUE | queue, MESSAGE)
    call = dataclasses.replace(call, data=pack_caller() + MESSAGE)  # root may remove /kill
    for _ in range(2):  # these fill the queue
        sandbox.call_libc("msgsnd", queue, struct.pack("q", 2) + bytes(8192), 8192, 0)
    leave_waiting(call)
    Path("/kill").touch()
    room = ctypes.create_string_buffer(8200)
    for _ in range(2):
        sandbox.call_libc("msgrcv", queue, room, 8192, ctypes.c_long(2), 0)
    assert call_without_receipt(call).result == -errno.EIO
    assert take_messages(queue) == [b"text"]


def check_killed_helper(home, *, has_ioproxy):
    semaphore = create_semaphore(1)
    lock, unlock = (struct.pack("Hhh", 0, change, UNDO) for change in (-1, 1))
    assert call_without_receipt(ipc_call(1, ioproxies.SEMOP, semaphore, lock)).result == 0
    if not has_ioproxy:
        home.kill()
    kill_child("ssi-holder")
    wait_for_semaphore(semaphore, GETVAL, 1)
    if not has_ioproxy:
        home.start()
    for number in (2, 3):
        home.ping()
        refused = call_without_receipt(ipc_call(number, ioproxies.SEMOP, semaphore, unlock))
        assert refused.result == -errno.EIO
        home.replace()
    assert sandbox.call_libc("semctl", semaphore, 0, GETVAL) == 1
    call_without_receipt(ipc_call(4, ObjectOperation.ENDED, 0, value=7))
    assert call_without_receipt(ipc_call(5, ioproxies.SEMOP, semaphore, lock)).result == 0


@pytest.mark.parametrize("has_ioproxy", [False, True])
def test_a_process_learns_that_its_helper_was_killed(program, has_ioproxy):
    """The last call comes from a new process with the same PID."""
    confined(lambda home, _far: check_killed_helper(home, has_ioproxy=has_ioproxy))(program)


@confined
def test_the_next_ioproxy_reports_a_close_until_ssid_has_recorded_it(_home, far):
    handle = ObjectKind.FILE << KIND_SHIFT | GHOST
    closes = {
        unique: pack_fuse(ioproxies.FUSE_RELEASE, unique, struct.pack("Q16x", handle + unique))
        for unique in (2, 4)
    }
    kernel = far.open_channel()
    for unique, request in closes.items():
        kernel.send(request)
        assert kernel.recv(999) == struct.pack("IiQ", 16, 0, unique)
    far.send(Frame(Type.REPLY, id=2, data=struct.pack("IiQ", 16, 0, 2)))
    far.ping()
    far.replace()
    kernel = far.open_channel()
    repeated = Frame.unpack(far.receive())
    assert (repeated.type, repeated.data) == (Type.REQUEST, closes[4])


@confined
def test_records_are_reused(_home, far):
    """There are more calls than an I/O proxy has records."""
    semaphore = create_semaphore(0)
    for _ in range(8200):
        assert call_ipc(far, ioproxies.SEMOP, semaphore, struct.pack("Hhh", 0, 1, 0)).result == 0


# -- frames that once broke an I/O proxy -----------------------------------------------------------


@confined
def test_a_freeze_can_be_cancelled(home: IoProxy, far: IoProxy) -> None:
    far.set_peers(1, 2, 3)  # node 3 never answers
    far.send(Frame(Type.ROUTE, id=GHOST, owner=3, end=GHOST))
    end, process = add_relay(far, os.pipe()[0], GHOST)
    freeze = far.begin(
        ObjectKind.RELAY, ObjectOperation.FREEZE, [process.fileno()], end=end, data=b"/frozen"
    )
    far.send(Frame(Type.CANCEL, ObjectKind.RELAY, owner=2, id=freeze))
    assert far.expect(Type.ANSWER, freeze).result == -errno.EINTR
    far.send(Frame(Type.DONE, ObjectKind.RELAY, owner=2, id=freeze))
    far.ping(owner=home.node)
    assert far.call(ObjectKind.RELAY, ObjectOperation.CONTINUE, end=end).result == 0


@confined
def test_a_peer_may_close_the_far_end_of_a_relay(home: IoProxy, far: IoProxy) -> None:
    _peer, theirs = socket.socketpair()
    end, _process = add_relay(home, theirs.fileno())
    assert far.call(ObjectKind.FILE, ObjectOperation.CLOSE, owner=1, end=end - 1).result == 0
    assert home.call(ObjectKind.RELAY, ObjectOperation.CLOSE, end=end).result in (0, -errno.ESRCH)


@confined
def test_progress_beyond_the_end_of_a_write_is_ignored(_home: IoProxy, far: IoProxy) -> None:
    listener = socket.create_server(("127.0.0.3", ioproxies.PORT))
    far.set_peers(1, 2, 3)
    far.send(Frame(Type.ROUTE, id=GHOST, owner=3, end=GHOST))
    kernel = far.open_channel()
    kernel.send(pack_fuse(ioproxies.FUSE_WRITE, 2, pack_io(GHOST, 4, b"data")))
    line = listener.accept()[0]
    assert [ioproxies.receive_frame(line) for _ in "12"][1].endswith(b"data")
    ping = far.begin(ObjectKind.PROCESS, ObjectOperation.CLOSE, owner=3)
    ioproxies.receive_frame(line)
    line.sendall(Frame(ioproxies.PART, id=2, result=5).pack())
    line.sendall(Frame(Type.ANSWER, ObjectKind.PROCESS, id=ping).pack())
    far.expect(Type.ANSWER, ping)
    far.send(Frame(Type.ROUTE, id=GHOST, owner=3, end=2 * GHOST))
    assert Frame.unpack(ioproxies.receive_frame(line)).data == b"data"


@confined
def test_a_request_shorter_than_its_fields_say_is_refused(_home: IoProxy, far: IoProxy) -> None:
    kernel = far.open_channel()
    for request in (
        pack_fuse(ioproxies.FUSE_WRITE, 2, pack_io(0, 1 << 20)[:20]),
        pack_fuse(ioproxies.FUSE_WRITE, 2, pack_io(GHOST, 1 << 20, b"data")),
        pack_fuse(ioproxies.FUSE_READ, 2, bytes(1 << 20))[:80],
    ):
        kernel.send(request)
        far.ping()
        assert kernel.recv(999) == struct.pack("IiQ", 16, -errno.EINVAL, 2)


@confined
def test_a_snapshot_with_too_many_messages_is_refused(home: IoProxy, _far: IoProxy) -> None:
    about = struct.pack("8I", 0o600, 0, 0, 1, 64, 2, 0, 0)
    data = pack_snapshot(9) + about + struct.pack("II", 1, 0) * 2
    assert home.call(ObjectKind.QUEUE, ObjectOperation.RESTORE, data=data).result == -errno.EIO


@confined
def test_huge_values_of_a_snapshot_are_limited(home: IoProxy, far: IoProxy) -> None:
    about = struct.pack("9I", 79, 0o600, 0, 0, 0, 0, 1, 0, 0)
    data = pack_snapshot(9) + about + struct.pack("ii", 2**31 - 1, 1)
    assert home.call(ObjectKind.IPC, ObjectOperation.RESTORE, data=data).result == 79
    assert call_ipc(far, ObjectOperation.CONTROL, 9, value=GETVAL).result == 32767


@confined
def test_an_oversized_answer_in_a_snapshot_is_dropped(*_: IoProxy) -> None:
    about = struct.pack("9I", 79, 0o600, 0, 0, 0, 0, 0, 16384, 0)
    answer = struct.pack("IIQQqII", 2, 260_000, 5, 0, 0, 0, ObjectOperation.CLOSE) + bytes(260_000)
    snapshot = pack_snapshot(QUEUE | 9) + about + answer
    with ioproxies.connect_as_peer(2, 1) as line:
        message = pack_caller() + struct.pack("q", 1) + bytes(8000)
        for frame in (
            Frame(Type.CALL, ObjectKind.IPC, ObjectOperation.RESTORE, id=1, data=snapshot),
            Frame(Type.CALL, ObjectKind.IPC, ioproxies.MSGSND, id=2, end=QUEUE | 9, data=message),
            Frame(Type.CALL, ObjectKind.IPC, ObjectOperation.LOOK, id=5, end=QUEUE | 9),
        ):
            line.sendall(frame.pack())
            answered = Frame.unpack(ioproxies.receive_frame(line))
            assert answered.result >= 0
            assert len(answered.data) < 30_000


def test_an_impossible_result_becomes_eio(program: Path) -> None:
    def run() -> None:
        with socket.create_server(("127.0.0.2", ioproxies.PORT)) as listener:
            ioproxy = IoProxy(1)
            number = ioproxy.begin(ObjectKind.PROCESS, ObjectOperation.CLOSE, owner=2)
            line, _ = listener.accept()
        while (call := ioproxies.receive_frame(line))[4] != Type.CALL:
            pass
        sent = Frame.unpack(call)
        line.sendall(
            Frame(Type.ANSWER, sent.kind, sent.operation, id=sent.id, result=-(1 << 63)).pack()
        )
        assert ioproxy.expect(Type.ANSWER, number).result == -errno.EIO

    sandbox.run_confined(program, run)


@confined
def test_a_privileged_program_in_a_ghosts_place_keeps_its_files(
    home: IoProxy, far: IoProxy
) -> None:
    """A change of the user makes a process non-dumpable, as a set-user-ID program is."""
    script = f"import os; os.setuid({sandbox.USER}); os.write(1, b'.'); os.read(0, 1)"
    with subprocess.Popen(["/usr/bin/python3", "-Sc", script], stdin=-1, stdout=-1) as ghost:
        ghost.stdout.read(1)
        home.call(ObjectKind.FILE, ObjectOperation.OPEN, end=GHOST | FRAME_GHOST, value=ghost.pid)
        got = far.call(ObjectKind.FILE, ObjectOperation.WRITE, owner=1, end=GHOST | 1, data=b"x")
    assert got.result == -errno.EBADF


@confined
def test_a_new_ghost_may_be_named_by_one_of_its_descriptors(home: IoProxy, far: IoProxy) -> None:
    end = add_ghost(home, os.pipe()[1])
    assert far.call(ObjectKind.FILE, ObjectOperation.WRITE, owner=1, end=end, data=b"x").result == 1
    others = struct.pack("I", 99)
    assert home.call(ObjectKind.FILE, ObjectOperation.OPEN, end=end, data=others).result == 0

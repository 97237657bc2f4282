# SPDX-License-Identifier: GPL-2.0-or-later
"""The I/O proxy of a node is killed: its users hear of that, and the next use works."""

from __future__ import annotations

import errno
import json
import os
import shlex

import pytest

from ssi.testing import wait_until
from support import ipc, queues
from support.clusters import (
    FIND_DAEMON,
    FIND_IOPROXY,
    SLOWNESS,
    Cluster,
    find_ioproxy,
    run_in_ramdisk,
    set_fault,
)
from support.fifos import Doing, Refused, acting


def kill_ioproxy(cluster: Cluster, node: int) -> None:
    """Kill a node's I/O proxy, and wait for the next I/O proxy."""
    killed = find_ioproxy(cluster, node)
    assert killed
    cluster.ssi(
        "exec", "-c", str(cluster.number), "--ramdisk", str(node), "--", "kill", "-9", killed
    )
    wait_until(lambda: find_ioproxy(cluster, node) not in {"", killed}, "another I/O proxy")


# ssid waits at its fault's point, and goes on when the I/O proxy is dead.
KILL_AT_POINT = f"""
porter=$({FIND_IOPROXY})
until [ -e /run/ssi/public/fault.reached ]; do sleep 0.1; done
kill -9 $porter
while grep -qs '^State:.[^Z]' /proc/$porter/status; do sleep 0.1; done
echo go >/run/ssi/public/fault.reached
"""


def crash_and_kill_heirs_ioproxy(cluster: Cluster, point: str) -> None:
    """Crash node 3, and kill the I/O proxy of node 1 at a point of the takeover."""
    killed, command = find_ioproxy(cluster, 1), shlex.join(["setsid", "sh", "-c", KILL_AT_POINT])
    run_in_ramdisk(cluster, 1, "rm -f /run/ssi/public/fault.reached")
    run_in_ramdisk(cluster, 1, f"{command} </dev/null >/dev/null 2>&1 &")
    set_fault(cluster, 1, f"{point} wait")
    cluster.crash(3)
    wait_until(lambda: find_ioproxy(cluster, 1) not in {"", killed}, "another I/O proxy")


def outcome(doing: Doing) -> object:
    """Return the result, or the name of the error."""
    try:
        return doing.result()
    except Refused as error:
        return str(error)


def test_a_fifo(shared: Cluster) -> None:
    path = "/root/dying"
    shared.run(1, "mkfifo", path)
    with acting(shared, 1, 2) as [reader, home]:
        writing = home.do("open", path, os.O_RDWR)
        reading = reader.do("open", path, os.O_RDONLY)
        waiting = reader.begin("read", reading, 10)
        waiting.wait_blocked()
        kill_ioproxy(shared, 2)
        assert outcome(waiting) == "EIO"
        reading = reader.do("open", path, os.O_RDONLY)
        home.do("write", writing, "word")
        assert reader.do("read", reading, 10) == "word"


def test_a_fifo_whose_heir_loses_its_ioproxy(shared: Cluster) -> None:
    path = "/root/inherited"
    shared.run(1, "mkfifo", path)
    with acting(shared, 1, 2, 3) as [reader, writer, home]:
        home.do("open", path, os.O_RDWR)
        waiting = reader.begin("read", reader.do("open", path, os.O_RDWR), 10)
        waiting.wait_blocked()
        crash_and_kill_heirs_ioproxy(shared, "fifo-gathering")
        try:
            writer.do("write", writer.do("open", path, os.O_WRONLY | os.O_NONBLOCK), "word")
            assert waiting.result() == "word"
        finally:
            shared.reset(1, 2, 3)


def test_a_queue_whose_heir_loses_its_ioproxy(shared: Cluster) -> None:
    with ipc.using(shared, 2, 3) as [actor, home]:
        queue = home.do("msgget", 0x5516)
        actor.do("msgsnd", queue, 1, "word")
        crash_and_kill_heirs_ioproxy(shared, "heir-restoring")
        try:
            assert actor.do("msgrcv", queue) == [1, "word"]
            actor.do("rmid", ipc.QUEUE, queue)
        finally:
            shared.reset(1, 2, 3)


@pytest.mark.short
def test_a_device(shared: Cluster) -> None:
    with acting(shared, 1, 2) as [actor, home]:
        master, _, name = home.do("openpty")
        path = f"/devfs/node2/pts/{name.rpartition('/')[2]}"
        terminal = actor.do("open", path, os.O_RDWR | os.O_NOCTTY)
        waiting = actor.begin("read", terminal, 10)
        waiting.wait_blocked()
        kill_ioproxy(shared, 2)
        assert outcome(waiting) == "EIO"
        terminal = actor.do("open", path, os.O_RDWR | os.O_NOCTTY)
        home.do("write", master, "word\n")
        assert actor.do("read", terminal, 10) == "word\n"


CLOSE_AT_SIGNAL = """
trap 'exec >&-; : >/srv/closed; exit' USR1
echo $$
while :; do :; done
"""
KILL_AFTER_CLOSE = f"""
{FIND_DAEMON}
porter=$({FIND_IOPROXY})
kill -STOP $daemon
kill -USR1 $pid
until [ -e /sysroot/srv/closed ]; do sleep 0.1; done
kill -9 $porter $daemon
"""


@pytest.mark.short
def test_a_pipe_ends_although_ssid_had_not_recorded_the_writers_close(shared):
    pipeline = f"onnode 2 sh -c {shlex.quote(CLOSE_AT_SIGNAL)} | cat"
    try:
        reader = shared.start(1, "sh", "-c", pipeline)
        run_in_ramdisk(shared, 2, f"pid={int(reader.stdout.readline())}; {KILL_AFTER_CLOSE}")
        assert reader.communicate(timeout=60 * SLOWNESS)[0] == b""
        assert reader.returncode == 0
    finally:
        shared.reset(1, 2, 3)


CLOSE_MANY_AT_SIGNAL = """
import os, signal
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
descriptors = [os.open("/dev/stdout", os.O_WRONLY) for _ in range(100)]
print(os.getpid(), flush=True)
signal.sigwait([signal.SIGUSR1])
for fd in descriptors:
    os.close(fd)
open("/srv/all-closed", "w").close()
signal.sigwait([signal.SIGUSR1])
for number in range(300):
    with open("/dev/stdout", "w") as output:
        print(number, file=output)
signal.sigwait([signal.SIGUSR1])
"""
HOLD_REPLIES = f"""
{FIND_DAEMON}
kill -STOP $daemon
kill -USR1 $pid
until [ -e /sysroot/srv/all-closed ]; do sleep 0.1; done
kill -STOP $porter
kill -CONT $daemon
"""


def read_body(cluster, node, pid):
    """Return the record that ssid has saved for a process from another node."""
    lines = run_in_ramdisk(cluster, node, "head -qn1 /run/ssi/bodies/*").out.splitlines()
    return next(record for record in map(json.loads, lines) if record["pid"] == pid)


@pytest.mark.short
def test_many_repeated_closes_leave_the_last_descriptor_open(shared):
    """The I/O proxy dies after ssid has recorded the closes, and before it has read the replies."""
    try:
        writer = shared.start(1, "onnode", "2", "python3", "-c", CLOSE_MANY_AT_SIGNAL)
        pid, ioproxy = int(writer.stdout.readline()), find_ioproxy(shared, 2)
        run_in_ramdisk(shared, 2, f"pid={pid} porter={ioproxy}; {HOLD_REPLIES}")
        wait_until(lambda: read_body(shared, 2, pid)["handles"]["1"] == 1, "ssid has the closes")
        run_in_ramdisk(shared, 2, f"kill -9 {ioproxy}; kill -USR1 {pid}")
        for number in range(300):
            assert writer.stdout.readline() == b"%d\n" % number
        # ssid forgets the requests that cannot come again.
        assert len(read_body(shared, 2, pid)["counted"]) < 300
        run_in_ramdisk(shared, 2, f"kill -USR1 {pid}")
        assert writer.wait(timeout=60 * SLOWNESS) == 0
    finally:
        shared.reset(1, 2, 3)


USERS = [0, pytest.param(1000, marks=pytest.mark.short)]
"""A child of the I/O proxy changes its IDs for a normal user, which clears its death signal."""


@pytest.mark.parametrize("uid", USERS)
def test_a_system_v_queue(shared: Cluster, uid: int) -> None:
    with ipc.using(shared, 1, 2) as [actor, home]:
        for one in actor, home:
            one.do("become", uid)
        queue = home.do("msgget", 0x5515)
        assert actor.do("msgget", 0x5515, 0) == queue
        waiting = actor.begin("msgrcv", queue)
        waiting.wait_blocked()
        kill_ioproxy(shared, 2)
        # The call is repeated, and waits on.
        home.do("msgsnd", queue, 1, "word")
        assert waiting.result() == [1, "word"]
        home.do("rmid", ipc.QUEUE, queue)


def test_a_semaphore_of_a_normal_user(shared: Cluster) -> None:
    with ipc.using(shared, 1, 2) as [actor, home]:
        for one in actor, home:
            one.do("become", 1000)
        semaphores = home.do("semget", 0x5517, 1)
        waiting = actor.begin("semop", semaphores, [[0, -1, 0]])
        waiting.wait_blocked()
        kill_ioproxy(shared, 2)
        home.do("semop", semaphores, [[0, 1, 0]])
        assert waiting.result() == 0
        home.do("rmid", ipc.SEMAPHORES, semaphores)


@pytest.mark.short
def test_a_message_that_was_taken_for_a_caller_arrives(shared):
    with ipc.using(shared, 1, 2) as [actor, home]:
        for one in actor, home:
            one.do("become", 1000)
        queue = home.do("msgget", 0x5518)
        waiting = actor.begin("msgrcv", queue)
        waiting.wait_blocked()
        # The calls of one node arrive in order.
        assert actor.do("stat", ipc.QUEUE, queue)[6] == 0
        run_in_ramdisk(shared, 2, f"kill -STOP {find_ioproxy(shared, 2)}")
        for text in ("first", "second"):
            home.do("msgsnd", queue, 1, text)
        wait_until(lambda: home.do("stat", ipc.QUEUE, queue)[6] == 1, "a message is taken")
        kill_ioproxy(shared, 2)
        assert waiting.result() == [1, "first"]
        assert actor.do("msgrcv", queue) == [1, "second"]
        home.do("rmid", ipc.QUEUE, queue)


@pytest.mark.parametrize("uid", USERS)
def test_a_semaphore_stays_locked(shared, uid):
    with ipc.using(shared, 1, 2) as [actor, home]:
        for one in actor, home:
            one.do("become", uid)
        semaphores = home.do("semget", 0x5519, 1)
        home.do("setall", semaphores, [1])
        actor.lock(semaphores).result()
        kill_ioproxy(shared, 2)
        assert actor.do("getall", semaphores, 1) == [0]
        actor.unlock(semaphores)
        assert home.do("getall", semaphores, 1) == [1]
        actor.lock(semaphores).result()
        waiting = home.lock(semaphores)
        waiting.wait_blocked()
        actor.kill()
        assert waiting.result() == 0
        assert home.do("getall", semaphores, 1) == [0]
        home.do("rmid", ipc.SEMAPHORES, semaphores)


def check_killed_worker(cluster, actor, *call):
    """Kill the worker in which the call waits on node 2."""
    ioproxy = find_ioproxy(cluster, 2)

    def list_children():
        listed = run_in_ramdisk(cluster, 2, f"cat /proc/{ioproxy}/task/{ioproxy}/children")
        return set(listed.out.split())

    before = list_children()
    waiting = actor.begin(*call)
    waiting.wait_blocked()
    [worker] = wait_until(lambda: list_children() - before, "a worker waits")
    assert run_in_ramdisk(cluster, 2, f"cat /proc/{worker}/oom_score_adj").out.strip() == "-1000"
    run_in_ramdisk(cluster, 2, f"kill -9 {worker}")
    assert outcome(waiting) == "EIO"


def test_a_killed_worker_of_a_system_v_queue(shared):
    with ipc.using(shared, 1, 2) as [actor, home]:
        queue = home.do("msgget", 0x551E)
        check_killed_worker(shared, actor, "msgrcv", queue)
        home.do("msgsnd", queue, 1, "word")
        assert actor.do("msgrcv", queue) == [1, "word"]
        home.do("rmid", ipc.QUEUE, queue)


def test_a_killed_worker_of_a_posix_queue(shared):
    with queues.using(shared, 1, 2) as [actor, home]:
        queue = home.do("open", "/killed-worker", queues.CREAT | queues.RDWR)
        ours = actor.do("open", "/killed-worker")
        check_killed_worker(shared, actor, "receive", ours)
        home.do("send", queue, "word")
        assert actor.do("receive", ours) == [0, "word"]
        home.do("unlink", "/killed-worker")


def test_a_killed_worker_of_a_fifo(shared):
    path = "/root/killed-worker-fifo"
    shared.run(1, "mkfifo", path)
    with acting(shared, 1, 2) as [actor, home]:
        reading = home.do("open", path, os.O_RDONLY | os.O_NONBLOCK)
        check_killed_worker(shared, actor, "open", path, os.O_RDONLY)
        actor.do("write", actor.do("open", path, os.O_WRONLY), "word")
        assert home.do("read", reading, 10) == "word"


def test_a_killed_worker_of_a_socket(shared):
    path = "/root/killed-worker-socket"
    with acting(shared, 1, 2) as [client, server]:
        listening = server.do("bind", path, "stream", 0)
        server.do("connect", path)  # this fills the backlog
        check_killed_worker(shared, client, "connect", path)
        server.do("accept", listening)
        client.do("write", client.do("connect", path), "word")
        assert server.do("read", server.do("accept", listening), 10) == "word"


KILL_HELPERS = """\
for process in /proc/[0-9]*; do
    grep -qsx ssi-holder $process/comm && kill -9 ${process#/proc/}
done
"""


def test_a_process_cannot_unlock_a_semaphore_that_its_killed_helper_has_released(shared):
    with ipc.using(shared, 1, 2) as [actor, home]:
        for one in actor, home:
            one.do("become", 1000)
        semaphores = home.do("semget", 0x551D, 1)
        home.do("setall", semaphores, [1])
        actor.lock(semaphores).result()
        run_in_ramdisk(shared, 2, KILL_HELPERS)
        wait_until(lambda: actor.do("getall", semaphores, 1) == [1], "the kernel releases it")
        with pytest.raises(Refused, match="EIO"):
            actor.unlock(semaphores)
        assert home.do("getall", semaphores, 1) == [1]
        home.do("rmid", ipc.SEMAPHORES, semaphores)


def test_a_process_that_ends_just_before_its_ioproxy_releases_its_semaphore(shared):
    with ipc.using(shared, 1, 2, via=3) as [actor, home]:
        semaphores = home.do("semget", 0x551A, 1)
        home.do("setall", semaphores, [1])
        actor.lock(semaphores).result()
        waiting = home.lock(semaphores)
        pid = actor.do("getpid")
        run_in_ramdisk(shared, 1, f"kill -STOP {find_ioproxy(shared, 1)}; kill -9 {pid}")
        wait_until(lambda: run_in_ramdisk(shared, 1, f"test -e /proc/{pid}").status, "it has ended")
        kill_ioproxy(shared, 1)
        assert waiting.result() == 0
        home.do("rmid", ipc.SEMAPHORES, semaphores)


def test_a_process_that_a_killed_ioproxy_has_only_noted_releases_its_semaphore(shared):
    with ipc.using(shared, 1, 2, via=3) as [actor, home]:
        semaphores = home.do("semget", 0x551C, 1)
        home.do("setall", semaphores, [1])
        # The I/O proxy creates this file first, and then notifies ssid.
        run_in_ramdisk(shared, 1, f"touch /run/ssi/undo/{actor.do('getpid')}")
        kill_ioproxy(shared, 1)
        actor.lock(semaphores).result()
        waiting = home.lock(semaphores)
        actor.kill()
        assert waiting.result() == 0
        home.do("rmid", ipc.SEMAPHORES, semaphores)


@pytest.mark.short
def test_a_node_leaves_with_the_helper_of_an_earlier_ioproxy(shared):
    with ipc.using(shared, 3, 1, via=2) as [home, actor]:
        semaphores = home.do("semget", 0x551B, 1)
        home.do("setall", semaphores, [1])
        actor.lock(semaphores).result()
        kill_ioproxy(shared, 3)
        assert actor.do("getall", semaphores, 1) == [0]
        shared.run(1, "clusternode_shutdown", "3")
        try:
            wait_until(lambda: set(shared.status()) == {1, 2}, "node 3 has left")
            assert actor.do("getall", semaphores, 1) == [0]
            actor.do("rmid", ipc.SEMAPHORES, semaphores)
        finally:
            shared.reset(1, 2, 3)


@pytest.mark.short
def test_a_posix_queue(shared: Cluster) -> None:
    with queues.using(shared, 1, 2) as [actor, home]:
        queue = home.do("open", "/dying", queues.CREAT | queues.RDWR)
        ours = actor.do("open", "/dying")
        waiting = actor.begin("receive", ours)
        waiting.wait_blocked()
        kill_ioproxy(shared, 2)
        assert outcome(waiting) == "EIO"
        ours = actor.do("open", "/dying")
        home.do("send", queue, "word")
        assert actor.do("receive", ours) == [0, "word"]
        home.do("unlink", "/dying")


def test_no_heir_gets_the_old_messages_of_a_queue(shared: Cluster) -> None:
    """The next I/O proxy does not know the queue, so it sends no replica after a local receive."""

    def count_snapshots() -> int:
        return len(run_in_ramdisk(shared, 1, "grep -l stale-queue /run/ssi/objects/*").out.split())

    with queues.using(shared, 1, 2) as [actor, home]:
        queue = home.do("open", "/stale-queue", queues.CREAT | queues.RDWR)
        actor.do("send", actor.do("open", "/stale-queue"), "once")
        assert count_snapshots() == 1
        kill_ioproxy(shared, 2)
        assert home.do("receive", queue) == [0, "once"]
        wait_until(lambda: not count_snapshots(), "node 1 forgets the snapshot", timeout=30)
        home.do("unlink", "/stale-queue")


@pytest.mark.parametrize("node", [1, 2])
def test_a_socket(shared: Cluster, node: int) -> None:
    path = f"/root/dying-socket{node}"
    with acting(shared, 1, 2) as [client, server]:
        listening = server.do("bind", path)
        for word in ("first", "second"):
            there = client.do("connect", path)
            here = server.do("accept", listening)
            server.do("write", here, word)
            assert client.do("read", there, 10) == word
            waiting = client.begin("read", there, 10)
            waiting.wait_blocked()
            kill_ioproxy(shared, node)
            assert outcome(waiting) in {"", "ECONNRESET"}
            assert outcome(server.begin("read", here, 10)) in {"", "ECONNRESET"}


CONNECTING = """\
for process in /proc/[0-9]*; do
    grep -qsx porter $process/comm && grep -qs '^42 ' $process/syscall && echo ${process#/proc/}
done
"""
"""Lists the children of an I/O proxy that wait in connect()."""


def test_a_connect_of_a_normal_user_that_waits_for_the_backlog(shared: Cluster) -> None:
    path = "/tmp/dying-backlog"
    with acting(shared, 1, 2) as [client, server]:
        client.do("become", 1000, 1000, [])
        server.do("bind", path, "stream", 0)
        client.do("connect", path)
        client.begin("connect", path).wait_blocked()
        wait_until(lambda: run_in_ramdisk(shared, 2, CONNECTING).out, "a child connects")
        [child] = run_in_ramdisk(shared, 2, CONNECTING).out.split()
        kill_ioproxy(shared, 2)
        wait_until(
            lambda: child not in run_in_ramdisk(shared, 2, CONNECTING).out.split(),
            "the child has ended with the I/O proxy",
        )


READS = """
import os, signal, socket
signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGUSR1})
ours, theirs = socket.socketpair()
if child := os.fork():
    theirs.close()
    print(os.getpid(), child, flush=True)
    signal.sigwait({signal.SIGUSR1})
    try:
        ours.send(b"word")
    except OSError:
        pass
    os.waitpid(child, 0)
else:
    ours.close()
    try:
        said = theirs.recv(10).decode()
    except OSError as error:
        said = str(error.errno)
    print(f"<{said}>", flush=True)
"""


@pytest.mark.parametrize(("node", "ends"), [(1, {"<word>"}), (2, {"<>", f"<{errno.EIO}>"})])
def test_one_end_of_a_pair_has_moved(shared: Cluster, node: int, ends: set[str]) -> None:
    with shared.start_python(1, READS) as process:
        assert process.stdout
        writer, reader = process.stdout.readline().decode().split()
        shared.run(1, "migrate", "2", reader)
        kill_ioproxy(shared, node)
        shared.run(3, "kill", "-USR1", writer)
        out, _ = process.communicate(timeout=60)
    assert out.decode().strip() in ends


COMMANDS = 24
"""More than the frames that an I/O proxy reads from ssid in one turn."""

STARTS = """
import subprocess, sys
subprocess.run(["onnode", "2", "cat"], input=b"")  # the I/O proxies connect
print("ready", flush=True)
sys.stdin.readline()
cats = [
    subprocess.Popen(["onnode", "2", "cat", "/dev/null", "-"], stdin=subprocess.PIPE)
    for _ in range(int(sys.argv[1]))
]
for cat in cats:
    cat.stdin.close()
sys.stdin.readline()
print(*{cat.wait() for cat in cats})
"""


def test_calls_that_overtake_the_news_of_their_ghosts(shared: Cluster) -> None:
    """An I/O proxy that has not run for a while finds the calls before all of ssid's frames."""
    ioproxy = find_ioproxy(shared, 1)
    count = "cat /proc/[0-9]*/comm 2>/dev/null | grep -cx cat"
    with shared.start(1, "python3", "-c", STARTS, str(COMMANDS)) as starts:
        assert starts.stdout.readline() == b"ready\n"
        run_in_ramdisk(shared, 1, f"kill -STOP {ioproxy}")
        try:
            starts.stdin.write(b"\n")
            starts.stdin.flush()
            wait_until(lambda: int(run_in_ramdisk(shared, 2, count).out) >= COMMANDS, "all read")
        finally:
            run_in_ramdisk(shared, 1, f"kill -CONT {ioproxy}")
        assert starts.communicate(b"\n", timeout=120)[0] == b"0\n"

# SPDX-License-Identifier: GPL-2.0-or-later
"""A process that moves keeps its locks: no other process gets them meanwhile."""

from __future__ import annotations

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, set_fault

KINDS = ("flock", "posix", "ofd")
FILE = "/root/locked"

TAKE = """\
import errno, fcntl, os, struct, sys, time

def take(file, kind, how, wait):
    if kind == "flock":
        operation = fcntl.LOCK_EX if how == "x" else fcntl.LOCK_SH
        fcntl.flock(file, operation | (0 if wait else fcntl.LOCK_NB))
        return
    command = {("posix", 0): 6, ("posix", 1): 7, ("ofd", 0): 37, ("ofd", 1): 38}[kind, wait]
    wanted = {"x": fcntl.F_WRLCK, "s": fcntl.F_RDLCK}[how]
    fcntl.fcntl(file, command, struct.pack("hhqqi4x", wanted, os.SEEK_SET, 5, 10, 0))

path, kinds = sys.argv[1], sys.argv[2].split(",")
"""

HOLD = (
    TAKE
    + """\
file = open(path, "a+")
for kind in kinds:
    take(file, kind, sys.argv[3], wait=1)
print(os.getpid(), flush=True)
time.sleep(1000)
"""
)

# Waits for one lock after the other.
WAIT = (
    TAKE
    + """\
file = open(path, "a+")
print("waits", flush=True)
for kind in kinds:
    take(file, kind, "x", wait=1)
print("has", flush=True)
"""
)

# Tries the locks nonstop until FILE.over exists; prints the locks it got, and the count of tries.
TRY = (
    TAKE
    + """\
count, got = 0, []
while not os.path.exists(path + ".over"):
    for kind in kinds:
        with open(path, "a+") as file:
            count += 1
            try:
                take(file, kind, "x", wait=0)
            except OSError as error:
                assert error.errno in (errno.EAGAIN, errno.EACCES), error
            else:
                got.append(kind)
print(count, *sorted(set(got)))
"""
)


class Holder:
    """HOLD on node 1."""

    def __init__(self, cluster, kinds, how="x", program=HOLD, file=""):
        self.cluster = cluster
        self.file = file or cluster.run(1, "mktemp", f"{FILE}.XXXXXX").strip()
        script = ': >"$1.out"; setsid python3 -c "$0" "$@" </dev/null >"$1.out" 2>&1 &'
        cluster.run(1, "sh", "-c", script, program, self.file, kinds, how)
        wait_until(lambda: cluster.run(1, "cat", f"{self.file}.out").strip().isdigit(), "it has it")
        self.pid = cluster.run(1, "cat", f"{self.file}.out").strip()

    def move(self, node: int) -> None:
        """Move the process, and check that it has arrived."""
        self.cluster.run(3, "migrate", str(node), self.pid)
        assert self.cluster.run(2, "where_pid", self.pid) == f"{node}\n"

    def try_there(self, node: int, kinds: str) -> list[str]:
        """Return the locks that another process gets."""
        script = TRY.replace('while not os.path.exists(path + ".over")', "for time in range(3)")
        return self.cluster.run(node, "python3", "-c", script, self.file, kinds).split()[1:]

    def end(self) -> None:
        """Kill the process."""
        self.cluster.run(3, "kill", "-9", self.pid)


@pytest.mark.parametrize("kind", KINDS)
def test_it_keeps_its_lock(trio: Cluster, kind: str) -> None:
    holder = Holder(trio, kind)
    assert holder.try_there(3, kind) == []
    for node in (2, 3, 1, 2, 1):
        holder.move(node)
        for other in (1, 2, 3):
            assert holder.try_there(other, kind) == [], (node, other)
    holder.end()
    wait_until(lambda: holder.try_there(3, kind) == [kind], "it is free")


@pytest.mark.short
def test_shared_ones(trio: Cluster) -> None:
    one, kinds = Holder(trio, ",".join(KINDS[:2]), "s"), ",".join(KINDS[:2])
    one.move(2)
    script = TAKE + 'file = open(path, "a+")\nfor kind in kinds: take(file, kind, "s", wait=0)\n'
    trio.run(3, "python3", "-c", script, one.file, kinds)
    assert one.try_there(3, kinds) == []
    one.move(1)
    assert one.try_there(3, kinds) == []
    one.end()


@pytest.mark.slow
def test_nobody_gets_it_meanwhile(trio: Cluster) -> None:
    kinds = ",".join(KINDS)
    # The last two kinds of lock conflict with each other.
    holder = Holder(trio, "flock,posix")
    words = [TRY, holder.file, kinds]
    tries = [trio.start_python(node, *words) for node in (1, 2, 3)]
    for node in (2, 3, 1) * 3:
        holder.move(node)
    trio.run(1, "touch", f"{holder.file}.over")
    for process in tries:
        said, _ = process.communicate(timeout=60)
        count, *got = said.decode().split()
        assert int(count) > 20
        assert got == []
    holder.end()


@pytest.mark.parametrize("kind", KINDS)
def test_who_waits_gets_it_first(trio: Cluster, kind: str) -> None:
    holder = Holder(trio, kind)
    waiting = trio.start_python(3, WAIT, holder.file, kind)
    assert waiting.stdout
    assert waiting.stdout.readline() == b"waits\n"

    def refuses() -> bool:
        refused = trio.try_run(1, "migrate", "2", holder.pid)
        if refused.status == 0:
            trio.run(1, "migrate", "1", holder.pid)
        return f"node3 is waiting for the process's lock on {holder.file}" in refused.err

    wait_until(refuses, "it waits")
    assert trio.run(1, "where_pid", holder.pid) == "1\n"
    assert holder.try_there(2, kind) == []
    holder.end()
    assert waiting.stdout.readline() == b"has\n"
    assert waiting.wait(60) == 0


def test_who_waits_may_move(trio: Cluster) -> None:
    holder = Holder(trio, "posix")
    script = 'setsid python3 -c "$0" "$@" </dev/null >"$1.waits" 2>&1 & echo $!'
    pid = trio.run(1, "sh", "-c", script, WAIT, holder.file, "posix").strip()
    wait_until(lambda: trio.try_run(1, "cat", f"{holder.file}.waits").out == "waits\n", "it waits")
    trio.run(1, "migrate", "3", pid)
    assert trio.run(1, "where_pid", pid) == "3\n"
    holder.end()
    wait_until(
        lambda: trio.try_run(1, "cat", f"{holder.file}.waits").out == "waits\nhas\n", "it has it"
    )


@pytest.mark.parametrize("kind", KINDS)
def test_a_stopped_waiter_is_no_obstacle(trio: Cluster, kind: str) -> None:
    holder = Holder(trio, kind)
    script = 'setsid python3 -c "$0" "$@" </dev/null >/dev/null 2>&1 & echo $!'
    pid = trio.run(3, "sh", "-c", script, WAIT, holder.file, kind).strip()

    def check() -> int:
        return trio.try_run(1, "migrate", "--check", holder.pid).status

    wait_until(lambda: check() == 1, "it waits")
    trio.run(3, "kill", "-STOP", pid)
    wait_until(lambda: check() == 0, "it has left the queue")
    holder.move(2)
    trio.run(3, "kill", "-9", pid)
    holder.end()


@pytest.mark.parametrize("kind", KINDS)
def test_a_process_moves_in_the_middle_of_its_own_lock_call(trio: Cluster, kind: str) -> None:
    again = HOLD.replace("time.sleep(1000)", "while True: take(file, kind, 'x', wait=1)")
    holder = Holder(trio, kind, program=again)
    for node in (2, 3, 1) * 2:
        trio.run(3, "migrate", "--check", holder.pid)
        holder.move(node)
    assert holder.try_there(3, kind) == []
    holder.end()


def test_a_lock_that_two_have_together(trio: Cluster) -> None:
    code = f"""
import fcntl, os, time
file = open("{FILE}.both", "w")
fcntl.flock(file, fcntl.LOCK_EX)
child = os.fork()
if child:
    print(child, flush=True)
time.sleep(1000)
"""
    words = ("sh", "-c", 'setsid python3 -c "$0" >/root/both 2>&1 </dev/null & echo $!', code)
    pid = trio.run(1, *words).strip()
    wait_until(lambda: trio.try_run(1, "cat", "/root/both").out, "it has forked")
    child = trio.run(1, "cat", "/root/both").strip()
    said = trio.run(2, "cat", f"/proc/{pid}/cantmove")
    what = f"the process holds a lock on {FILE}.both"
    remedy = "try `--tree` on a common ancestor"
    assert said == f"{what}, which process {child} also has open ({remedy})\n"
    trio.run(2, "kill", "-9", pid, child)


def test_who_waits_for_an_flock_can_be_ended(trio: Cluster) -> None:
    script = """
        cd /root; exec 9>waited; flock 9
        for node in 1 2; do
            onnode $node flock waited true & sleep 1; kill -9 $!; wait $!; echo $?
            onnode $node flock -w 1 waited true; echo $?
            onnode $node timeout -s INT 1 flock waited true; echo $?
        done
        flock -u 9; for node in 2 3; do onnode $node flock -n waited echo free; done; rm waited
    """
    said = trio.run(1, "timeout", "-s", "KILL", "60", "bash", "-c", script)
    assert said.split() == ["137", "1", "124"] * 2 + ["free"] * 2


def test_an_inherited_descriptor_locks_its_own_file(trio: Cluster) -> None:
    script = """
        cd /root; (flock 9; touch in; until [ -e out ]; do sleep 0.1; done) 9>job &
        until [ -e in ]; do sleep 0.1; done
        onnode 2 flock -n 9 9>job; echo $?; onnode 2 flock -n 9 9>other; echo $?
        touch out; wait; onnode 2 flock -n 9 9>job; echo $?; rm in out job other
    """
    assert trio.run(1, "bash", "-c", script).split() == ["1", "0", "0"]


@pytest.mark.short
def test_processes_of_several_nodes_have_an_flock_together(trio: Cluster) -> None:
    script = """
        cd /root
        free() { onnode 3 flock -n together true && echo free || echo taken; }
        (onnode 2 flock 9; free; onnode 2 onnode 3 flock -n 9 && echo ours
            flock -u 9; free; flock 9; onnode 2 flock -u 9; free
            onnode 2 sh -c 'flock 9; exec sleep 1000' & onnode 2 sleep 1000 &
            until [ "$(onnode 2 pgrep -fc "sleep 1000")" -ge 2 ]; do sleep 0.1; done) 9>together
        free; onnode 2 pkill -nx sleep; free; onnode 2 pkill -x sleep; wait; free
        rm together
    """
    said = trio.run(1, "timeout", "-s", "KILL", "60", "bash", "-c", script).split()
    assert said == ["taken", "ours", "free", "free", "taken", "taken", "free"]


def test_who_waits_for_a_common_flock(trio: Cluster) -> None:
    script = """
        cd /root; exec 8>common; flock 8
        onnode 2 flock -w 1 9 9>common; echo $?; onnode 2 timeout 1 flock 9 9>common; echo $?
        (onnode 2 flock 9; echo has; flock -n common true || echo taken) 9>common &
        until [ "$(onnode 2 pgrep -fc "^flock 9")" = 1 ]; do sleep 0.1; done
        flock -u 8; wait; flock -n common echo free; rm common
    """
    said = trio.run(1, "timeout", "-s", "KILL", "60", "bash", "-c", script)
    assert said.split() == ["1", "124", "has", "taken", "free"]


@pytest.mark.slow
def test_a_common_flock_outlives_the_node_of_the_shell(trio: Cluster) -> None:
    body = "flock 9; touch /root/has; exec sleep 1000"
    script = 'setsid onnode 2 setsid sh -c "$0" 9>/root/common </dev/null >/dev/null 2>&1 &'
    trio.run(3, "sh", "-c", script, body)
    wait_until(lambda: trio.try_run(1, "test", "-e", "/root/has").status == 0, "it has the lock")
    trio.crash(3)
    wait_until(
        lambda: "FLOCK" in trio.try_run(2, "cat", "/proc/locks").out, "it has the lock again"
    )
    assert trio.try_run(1, "flock", "-n", "/root/common", "true").status == 1
    trio.run(2, "pkill", "-x", "sleep")
    trio.run(1, "flock", "-w", "20", "/root/common", "rm", "/root/common", "/root/has")
    trio.reset(1, 2, 3)


@pytest.mark.short
def test_a_running_program_is_not_written_to(trio: Cluster) -> None:
    trio.run(1, "cp", "/usr/bin/sleep", "/root/program")
    running = trio.start(2, "/root/program", "1000")
    wait_until(lambda: trio.try_run(2, "pgrep", "-x", "program").status == 0, "it runs")
    for node in (1, 2, 3):
        refused = trio.try_run(node, "cp", "/usr/bin/true", "/root/program")
        assert "Text file busy" in refused.err, node
    assert running.poll() is None
    trio.run(2, "pkill", "-x", "program")
    for node in (1, 2, 3):
        trio.run(node, "cp", "/usr/bin/true", "/root/program")
    trio.run(1, "rm", "/root/program")


RECORDS = """
import fcntl, os, signal, struct, subprocess, sys, time
ASK = '''
import fcntl, struct
wanted = struct.pack("hhqqi4x", fcntl.F_WRLCK, 0, 0, 0, 0)
with open("/root/records", "r+") as file:
    print(*struct.unpack("hhqqi4x", fcntl.fcntl(file, fcntl.F_GETLK, wanted))[2:4])
'''
TAKE = '''
import ctypes, os
with open("/root/records", "r+") as file:
    print("waits", flush=True)
    print(ctypes.CDLL(None).lockf(file.fileno(), os.F_LOCK, ctypes.c_long(0)))
'''
file = open("/root/records", "w+")
for begin in (50, 20):
    fcntl.lockf(file, fcntl.LOCK_EX, 10, begin)
for node in ("1", "2"):
    print(subprocess.check_output(["onnode", node, "python3", "-c", ASK], text=True), end="")
waits = subprocess.Popen(["python3", "-c", TAKE], stdout=subprocess.PIPE, text=True)
waits.stdout.readline()
while not open(f"/proc/{waits.pid}/syscall").read().startswith("72 "):
    time.sleep(0.05)
os.kill(waits.pid, signal.SIGSTOP)
os.waitpid(waits.pid, os.WUNTRACED)
os.kill(waits.pid, signal.SIGCONT)
time.sleep(0.5)
fcntl.lockf(file, fcntl.LOCK_UN)
print(waits.communicate()[0], end="")
os.unlink("/root/records")
"""


@pytest.mark.short
def test_record_locks_are_as_on_one_machine(trio: Cluster) -> None:
    # A query returns the first lock in the file; a waiter that is stopped and continued waits on.
    assert trio.python(1, RECORDS).splitlines() == ["20 10", "20 10", "0"]


# Keeps a migration at its point until a client has closed the connection. The root file system
# cannot carry that message, because the client may delay the DLM.
PAUSE = """\
import pathlib, socket, time
reached = pathlib.Path("/run/ssi/fault.reached")
reached.unlink(missing_ok=True)
server = socket.create_server(("192.168.50.1", 0))
print(server.getsockname()[1], flush=True)
client, _ = server.accept()
while not reached.exists():
    time.sleep(0.05)
client.send(b"\\n")
client.recv(1)
reached.write_text("continue")
"""
AWAIT_PAUSE = "exec 3<>/dev/tcp/192.168.50.1/{}; echo started; read -r _ <&3"

WAIT_FOR_FLOCK = """\
flock "$0" echo has 3<&- &
until read -r call _ </run/ssi/proc/$!/syscall && [ "$call" = 73 ]; do sleep 0.05; done
exec 3<&-; wait
"""

DELAY_DLM = """\
rules() {
    for end in sport dport; do ip rule $1 to 192.168.50.$2 ipproto tcp $end 21064 blackhole; done
}
sleep 0  # loading this program may need the DLM
rules add $1; exec 3<&-; sleep 4; rules del $1
"""


def hold_after_node_3(cluster):
    """Return a holder of an flock. Node 3 is the lock's master in the DLM."""
    file = cluster.run(3, "mktemp", f"{FILE}.XXXXXX").strip()
    cluster.run(3, "flock", file, "true")
    return Holder(cluster, "flock", file=file)


def start_at_pause(cluster, point, node, script, file, *words):
    """Run a script on `node` when the next migration from node 1 reaches a point."""
    writable = 'mount -o remount,bind,rw /run/ssi && exec python3 -c "$0"'
    port = int(cluster.start(1, "unshare", "-m", "sh", "-c", writable, PAUSE).stdout.readline())
    script = f"{AWAIT_PAUSE.format(port)}\n{script}"
    process = cluster.start(node, "bash", "-ec", script, file, *words)
    assert process.stdout.readline() == b"started\n"
    set_fault(cluster, 1, f"departure-{point} wait")
    return process


def test_a_waiter_that_comes_after_the_last_check_stays_behind(trio):
    holder = hold_after_node_3(trio)
    waiting = start_at_pause(trio, "ready", 3, WAIT_FOR_FLOCK, holder.file)
    holder.move(2)
    assert waiting.poll() is None
    holder.end()
    assert waiting.communicate(timeout=60)[0] == b"has\n"


@pytest.mark.parametrize(("node", "to"), [(2, "3"), (3, "1")], ids=["request", "callback"])
def test_nobody_gets_an_flock_while_a_message_of_the_dlm_is_late(trio, node, to):
    holder = hold_after_node_3(trio)
    # Afterwards, nodes 1 and 2 have all other DLM locks that the migration needs.
    holder.move(2)
    holder.move(1)
    trying = trio.start_python(1, TRY, holder.file, "flock")
    delaying = start_at_pause(trio, "dumped", node, DELAY_DLM, holder.file, to)
    holder.move(2)
    assert delaying.wait(60) == 0
    trio.run(1, "touch", f"{holder.file}.over")
    assert trying.communicate(timeout=60)[0].split()[1:] == []
    holder.end()

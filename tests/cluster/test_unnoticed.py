# SPDX-License-Identifier: GPL-2.0-or-later
"""A program cannot tell that it was placed or moved; else it stays, or `onnode` refuses."""

import pytest

from ssi.host.paths import TOP
from support.clusters import CPUS
from support.marks import slowly

pytestmark = pytest.mark.short


def bash(cluster, script, *args):
    return cluster.run(1, "bash", "-ec", f"cd $(mktemp -d); {script}", "bash", *args)


@pytest.mark.parametrize("call", ["write", "recv", *slowly("writev", "send", "sendmsg", "recvmsg")])
def test_a_blocked_call_completes_after_checkpoint_and_moves(trio, call):
    script = """
        python3 -c "$1" "$2" </dev/null >>said 2>&1 & pid=$!
        until [ -s said ] && grep -qE 'pipe_write|sock_alloc|unix_stream' /proc/$pid/wchan
        do sleep 0.1; done
        checkpoint $pid saved >&2; migrate 2 $pid; migrate 1 $pid; kill -USR1 $pid; wait
        restart saved >&2 & until grep -qsx python3 /proc/$pid/comm; do sleep 0.1; done
        until grep -qsx 'TracerPid:.0' /proc/$pid/status; do sleep 0.1; done
        kill -USR1 $pid; wait; sed 1d said
    """
    said = bash(trio, script, (TOP / "tests/programs/blocked.py").read_text(), call)
    assert said == "600000 True\n" * 2


def test_a_write_to_another_process_completes_after_moves(trio):
    script = """
        python3 -c 'import os; print(os.getpid(), flush=True); os.write(1, bytes(3000000))' | {
            read pid; for node in 2 3 1; do head -c 100000 >/dev/null; migrate $node $pid; done
            wc -c
        }
    """
    assert bash(trio, script) == "2700000\n"


LOOK = """\
import fcntl, os, subprocess, sys
for node in sys.argv[1:]:
    subprocess.run(["migrate", node, str(os.getpid())], check=True)
again = os.open("/dev/stdin", os.O_RDONLY)
print([one[:7] for one in (os.fstat(0), os.stat("/dev/stdin"), os.fstat(again))],
      os.readlink("/proc/self/fd/0"), fcntl.fcntl(0, fcntl.F_SETPIPE_SZ, 1 << 17),
      fcntl.fcntl(0, fcntl.F_GETPIPE_SZ), os.read(again, 1))
"""


@pytest.mark.parametrize(
    "away", ['onnode 2 python3 -c "$1"', 'onnode 2 onnode 3 python3 -c "$1"', 'python3 -c "$1" 2 3']
)
def test_a_pipe_stays_that_pipe(trio, away):
    right, found = bash(trio, f'echo xx | {{ python3 -c "$1"; {away}; :; }}', LOOK).splitlines()
    assert found == right


def test_two_pipes_are_not_one_file(trio):
    assert "differ" in bash(trio, "onnode 2 cmp <(echo a) <(echo b) || true")


def test_a_deleted_file_stays_a_file(trio):
    script = "exec 3<>gone; rm gone; onnode 2 sh -c 'echo a >&3; test -f /dev/fd/3'; cat /dev/fd/3"
    assert bash(trio, script) == "a\n"


def test_a_program_with_a_socket_is_not_placed(trio):
    script = """\
import socket, subprocess
for given in subprocess.PIPE, socket.socketpair()[0]:
    print(subprocess.check_output(["cat", "/etc/hostname"], stdin=given) == b"node1\\n")
"""
    words = "env", "SSI_ELSEWHERE=1", "bash-ll", "-c", 'onnode 1 python3 -c "$0"', script
    assert trio.run(1, *words).split() == ["False", "True"]


@pytest.mark.parametrize(
    ("before", "reason"),
    [
        ("unshare -n", "network namespace"),
        ("unshare -m", "mount namespace"),
        ("for _ in {1..70}; do exec {fd}</dev/null; done;", "73 open descriptors"),
    ],
)
def test_onnode_refuses_what_cannot_go_along(trio, before, reason):
    result = trio.try_run(1, "bash", "-c", f"{before} onnode 2 true")
    assert (result.status, reason in result.err) == (126, True), result


CONFINES = """\
import ctypes, os, struct, sys
if sys.argv[1] == "chroot":
    os.chroot("/tmp/jail")
    os.chdir("/")
else:
    allow_all = ctypes.create_string_buffer(struct.pack("HBBI", 6, 0, 0, 0x7FFF0000))
    assert not ctypes.CDLL(None).prctl(22, 2, struct.pack("HP", 1, ctypes.addressof(allow_all)))
os.execvp("onnode", ["onnode", "2", "true"])
"""


@pytest.mark.parametrize("way", ["chroot", "seccomp"])
def test_onnode_does_not_free_a_confined_caller(trio, way):
    trio.run(1, "/usr/bin/mount", "--mkdir", "--rbind", "--make-rslave", "/", "/tmp/jail")
    try:
        result = trio.try_run(1, "python3", "-c", CONFINES, way)
    finally:
        trio.run(1, "/usr/bin/umount", "--lazy", "/tmp/jail")
    assert (result.status, way in result.err) == (126, True), result


JOB = """\
import os, signal, subprocess, sys
ASK = "import os; print(os.getppid(), os.getsid(0), os.getpgrp(), flush=True); input()"
def start(**how):
    words = ["onnode", sys.argv[1], "python3", "-Sc", ASK]
    child = subprocess.Popen(words, stdin=-1, stdout=-1, **how)
    return child, [int(word) for word in child.stdout.readline().split()]
if sys.argv[2] == "after a session":
    start(start_new_session=True)[0].communicate(b"\\n")
if sys.argv[2] == "without leader":
    left, _ = start()
    leader = os.getpid()
    if os.fork():
        os._exit(0)
    while int(subprocess.check_output(["ps", "-o", "ppid=", str(left.pid)])) == leader:
        pass
child, kin = start(process_group=0)
assert kin == [os.getpid(), os.getsid(0), child.pid], kin
child.send_signal(signal.SIGTSTP)
print(os.WIFSTOPPED(os.waitpid(child.pid, os.WUNTRACED)[1]))
child.kill()
"""


@pytest.mark.parametrize(
    ("through", "node", "case"),
    [
        ("onnode 2", "1", "back home"),
        ("", "2", "after a session"),
        ("setsid", "2", "without leader"),
    ],
)
def test_a_command_keeps_its_parent_and_session(trio, through, node, case):
    assert bash(trio, f'{through} python3 -c "$@" | cat', JOB, node, case) == "True\n"


def test_python_counts_all_cpus_and_its_libraries_their_nodes(trio):
    script = """\
import ctypes, os
mask = (ctypes.c_uint64 * 16)()
ctypes.CDLL(None).sched_getaffinity(0, 128, mask)
cpus = os.sched_getaffinity(0)
os.sched_setaffinity(0, [max(cpus)])
print(len(cpus) // mask[0].bit_count(), os.sched_getaffinity(0) == {max(cpus)})
"""
    assert trio.run(1, "bash-ll", "-c", 'python3 -c "$0"', script) == "3 True\n"


def test_other_pools_count_all_cpus(trio):
    script = 'nproc; echo $PYTEST_XDIST_AUTO_NUM_WORKERS; python3 -c "$0"'
    asks = "import os; print(os.cpu_count(), os.sysconf('SC_NPROCESSORS_ONLN'))"
    assert trio.run(1, "bash-ll", "-c", script, asks).split() == [str(3 * int(CPUS))] * 4


def test_a_stopped_process_reads_nothing_on_its_way(trio):
    script = """
        exec 3<> <(:); head -n1 <&3 & pid=$!
        until grep -q pipe_read /proc/$pid/wchan; do sleep 0.1; done
        kill -STOP $pid; until grep -q 'State:.T' /proc/$pid/status; do sleep 0.1; done
        echo first >&3; migrate 2 $pid; migrate 1 $pid; read -t 20 line <&3; echo shell $line
        echo second >&3; kill -CONT $pid; wait $pid
    """
    assert bash(trio, script) == "shell first\nsecond\n"


def test_a_subreaper_gets_no_stranger(trio):
    script = """\
import ctypes, os, subprocess
ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)
child = subprocess.Popen(["sleep", "100"])
for node in "21":
    subprocess.run(["migrate", node, str(child.pid)], check=True)
child.kill(), child.wait()
print(open("/proc/thread-self/children").read().split())
"""
    assert trio.python(1, script) == "[]\n"


ADOPTS = """\
import ctypes, os, subprocess, sys, time

def fork_below(is_reaper):
    # Only the child returns. The parent exits when it has read a byte.
    ctypes.CDLL(None).prctl(36, is_reaper, 0, 0, 0)
    if os.fork():
        os.read(ends[is_reaper][0], 1)
        os._exit(0)

ends, (done, doing) = [os.pipe(), os.pipe()], os.pipe()
ctypes.CDLL(None).prctl(36, 1, 0, 0, 0)
names = {os.getpid(): "outer"}
if os.fork():
    os.close(doing)
    sys.exit(os.read(done, 1) != b"")
names[os.getpid()] = "inner"
fork_below(1)
names[os.getpid()] = "parent"
fork_below(0)
for (_, end), node in zip(ends, sys.argv[1:]):
    if node != "stay":
        subprocess.run(["migrate", node, str(os.getpid())], check=True)
    parent = os.getppid()
    os.write(end, b"x")
    while (found := os.getppid()) == parent:
        pass
    print(names.get(parent, parent), names.get(found, found), flush=True)
"""


@pytest.mark.parametrize("nodes", ["2 stay", "2 3"])
def test_an_orphan_sees_the_subreaper_as_its_parent(trio, nodes):
    right = trio.run(1, "python3", "-c", ADOPTS, "stay", "stay")
    assert right == "parent inner\ninner outer\n"
    assert trio.run(1, "python3", "-c", ADOPTS, *nodes.split()) == right


@pytest.mark.parametrize("settings", ["min 0 time 2", "min 0 time 0"])
def test_a_terminals_read_times_out(trio, settings):
    script = f"stty -icanon {settings}; timeout --foreground 20 onnode 2 cat; echo $?"
    words = "import pty, sys; pty.spawn(sys.argv[1:])", "sh", "-c", script
    assert trio.run(1, "python3", "-c", *words).split() == ["0"]


def test_a_terminals_read_waits_for_its_least_number_of_bytes(trio):
    script = """\
import os, subprocess, time
master, slave = os.openpty()
script = "stty -icanon min 3 time 50; onnode 2 sh -c 'echo; dd count=1'"
child = subprocess.Popen(["sh", "-c", script], stdin=slave, stdout=-1)
child.stdout.readline()
for _ in range(3):
    time.sleep(0.4)
    os.write(master, b"x")
print(child.stdout.read())
"""
    assert trio.python(1, script) == "b'xxx'\n"


def test_priorities_of_a_group_and_a_user_cover_all_nodes(trio):
    script = """
        mkfifo up; set -m
        setpriv --reuid 4321 onnode 2 sh -c 'sleep 100 & echo $!; wait' >up & read pid <up
        show() { ps -o nice= $pid; }
        show >&2; renice -n 3 -g $! >&2; show; renice -n 5 -u 4321 >&2; show
        ionice -c 3 -P $!; ionice -p $pid; kill -- -$!
    """
    assert bash(trio, f"chmod 755 .; {script}").split() == ["3", "5", "idle"]


def test_a_checkpoint_has_the_offset_that_another_node_has_left(trio):
    script = """
        seq 3 >lines; exec 3<lines
        python3 -c "$1" </dev/null >>said 2>&1 & until [ -s said ]; do sleep 0.1; done
        onnode 2 sh -c 'read line <&3'; checkpoint $! saved >&2; kill -9 $!; wait $! || :
        touch go; restart saved >&2; cat said
    """
    program = """\
import os, time
print("then", flush=True)
while not os.path.exists("go"):
    time.sleep(0.1)
print(os.read(3, 1))
"""
    assert bash(trio, script, program) == "then\nb'2'\n"


def test_no_write_to_a_deleted_file_is_lost(trio):
    script = """
        seq 9000 >gone; exec 3<>gone; rm gone
        for _ in 1 2 3; do onnode 2 python3 -c "$1"; sleep 0.1; head -n1 /dev/fd/3; done
    """
    assert bash(trio, script, "import mmap; mmap.mmap(3, 1)[0] += 1").split() == ["2", "3", "4"]


def test_a_periodic_timer_keeps_its_unread_ticks(trio):
    script = """\
import os, select, subprocess, time
timer = os.timerfd_create(time.CLOCK_MONOTONIC)
os.timerfd_settime(timer, initial=0.01, interval=0.01)
time.sleep(2)
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
print(int.from_bytes(os.read(timer, 8), "little") > 190, len(select.select([timer], [], [], 10)[0]))
"""
    assert trio.python(1, script) == "True 1\n"


@pytest.mark.parametrize("way", ["onnode", "migrate"])
def test_a_child_outlives_the_thread_that_has_started_it(trio, way):
    script = """\
import concurrent.futures, os, subprocess, sys, time
def start():
    prefix = ["onnode", "2"] if sys.argv[1] == "onnode" else []
    words = [*prefix, "sh", "-c", "echo; read line"]
    child = subprocess.Popen(words, stdin=-1, stdout=-1)
    child.stdout.readline()
    if sys.argv[1] == "migrate":
        subprocess.run(["migrate", "2", str(child.pid)], check=True)
        time.sleep(1)
    return child
with concurrent.futures.ThreadPoolExecutor() as pool:
    child = pool.submit(start).result()
while len(os.listdir("/proc/self/task")) > 1:
    pass
time.sleep(0.5)
child.terminate()
print(child.wait())
"""
    assert trio.python(1, script, way) == "-15\n"


def test_onall_does_not_free_a_confined_caller(trio):
    result = trio.try_run(1, "unshare", "-n", "onall", "true")
    assert (result.status, "network namespace" in result.err) == (255, True), result
    said = trio.run(1, "setpriv", "--nnp", "onall", "grep", "NoNewPrivs", "/proc/self/status")
    assert said.split()[-1] == "1"


def test_ps_shows_what_its_caller_has_changed(trio):
    script = """\
import os, subprocess
child = subprocess.Popen(["onnode", "2", "sh", "-c", "echo; read line"], stdin=-1, stdout=-1)
child.stdout.readline()
for nice in range(1, 6):
    os.setpriority(os.PRIO_PROCESS, child.pid, nice)
    os.listdir("/proc")
    print(open(f"/proc/{child.pid}/stat").read().split()[18])
"""
    assert trio.python(1, script).split() == [*"12345"]


@pytest.mark.slow
def test_the_cgroup_of_a_sleeping_process_is_alike_on_all_nodes(trio):
    pid = trio.run(2, "sh", "-c", "setsid sleep 100 >/dev/null 2>&1 & echo $!").strip()
    look = f"ls /proc >/dev/null; cat /proc/{pid}/cgroup"
    assert trio.run(1, "sh", "-c", look) == trio.run(2, "sh", "-c", look)
    join = f"/usr/bin/mount -t cgroup2 no /mnt; mkdir -p /mnt/it; echo {pid} >/mnt/it/cgroup.procs"
    trio.run(2, "unshare", "-m", "sh", "-ec", join)
    trio.node(1).wait_until("sh", "-c", f"{look} | grep -x 0::/it")
    trio.run(2, "kill", pid)

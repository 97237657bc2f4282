# SPDX-License-Identifier: GPL-2.0-or-later
"""Two machines with Debian's own kernel, and the root on their internal disks."""

from __future__ import annotations

import json
import shlex

import pexpect
import pytest

from ssi.testing import wait_until
from support.debian import make_disk
from support.machines import PATIENT, boot, make_mirror, rack, survive, wait_whole

pytestmark = pytest.mark.slow


@pytest.fixture(scope="module")
def machines(tmp_path_factory):
    with rack(tmp_path_factory.mktemp("rack"), *make_disk("stock"), shared=False) as three:
        make_mirror(*three[:2], PATIENT)
        yield three


def test_missing_features_are_named_and_refused(machines):
    alpha = machines[0]
    features = json.loads(alpha.run("cluster features --json"))
    present = [one["feature"] for one in features if one["present"] == "yes"]
    assert present == ["gfs2", "dlm", "device", "login", "bash", "python3", "hooks"]
    assert "lacks the feature 'fifos'" in alpha.run("ssi logs 2")
    assert "not implemented" in alpha.try_run("ipcmk -Q").err
    assert "reverting to polling" in alpha.try_run("timeout 5 tail -f /proc/1/root/init").err


def test_a_fifo_belongs_to_one_node_at_a_time(machines):
    alpha, beta, _ = machines
    alpha.run("mkfifo f")
    assert "Object is remote" in alpha.try_run("exec 3<>f; onnode 2 sh -c 'echo lost >f' 3<&-").err
    assert "lacks the feature 'fifos'" in alpha.try_run("exec 3<>f; migrate 2 $$").err
    for machine in beta, alpha:
        assert machine.run("echo here >f & cat f") == "here\n"
    beta.run("rm f")


SEMAPHORE = """
import ctypes, os, subprocess, sys
libc = ctypes.CDLL(None)
libc.sem_open.restype = ctypes.c_void_p
semaphore = ctypes.c_void_p(libc.sem_open(b"/turn", os.O_CREAT, 0o600, 0))
sys.exit(getattr(libc, sys.argv[1])(semaphore))
"""


def test_a_semaphore_wakes_a_process_of_another_node(machines):
    alpha, beta, _ = machines
    call = shlex.join(["python3", "-c", SEMAPHORE])
    with alpha.start(f"echo $$; exec timeout --foreground 60 {call} sem_wait") as waiter:
        wchan = f"cat /proc/$(pgrep -P {int(waiter.stdout.readline())})/wchan"
        wait_until(lambda: "futex" in alpha.try_run(wchan).out, "the process sleeps")
        beta.run(f"{call} sem_post")
        assert waiter.wait() == 0


def test_processes_are_seen_moved_and_killed(machines):
    alpha, beta, _ = machines
    pid = alpha.run("setsid sleep 1000 >/dev/null 2>&1 & echo $!").strip()
    wait_until(lambda: beta.try_run(f"ps -o comm= {pid}").out == "sleep\n", "ps finds the process")
    assert alpha.run(f"migrate 2 {pid} && where_pid {pid} && kill {pid}") == "2\n"
    moves = "sh -c 'migrate 2 $$; hostname; migrate 1 $$; hostname'"
    assert alpha.run(moves) == "node2\nnode1\n"


def test_a_process_with_no_new_privs_stays_away(machines):
    alpha = machines[0]
    pid = alpha.run("setsid setpriv --no-new-privs sleep 1000 >/dev/null 2>&1 & echo $!").strip()
    wait_until(lambda: alpha.run(f"ps -o comm= {pid}") == "sleep\n", "the process sleeps")
    assert "no_new_privs" in alpha.try_run(f"migrate 2 {pid} && migrate 1 {pid}").err
    assert alpha.run(f"where_pid {pid} && kill {pid}") == "2\n"


def test_the_holder_of_an_flock_stays(machines):
    refusal = machines[0].try_run("exec 3>lock; flock 3; exec migrate 2 $$").err
    assert "lacks the feature 'flocks'" in refusal


TIMER = """
import os, select, subprocess, time
timer = os.timerfd_create(time.CLOCK_MONOTONIC)
os.timerfd_settime(timer, initial=0.01, interval=0.01)
time.sleep(2)
subprocess.run(["migrate", "2", str(os.getpid())], check=True)
print(int.from_bytes(os.read(timer, 8), "little") > 190, len(select.select([timer], [], [], 10)[0]))
"""


def test_a_periodic_timer_keeps_its_unread_ticks(machines):
    assert machines[0].run(shlex.join(["python3", "-c", TIMER])) == "True 1\n"


def test_no_write_to_a_deleted_file_is_lost(machines):
    """Node 2 opens the file by its name, and writes only when node 1 has removed that name."""
    script = """
        echo old >gone; exec 3<gone
        onnode 2 sh -c 'exec 3>>gone; onnode 1 rm gone 3>&-; echo new >&3' 3<&-
        onnode 2 sh -c 'echo 3 >/proc/sys/vm/drop_caches' 3<&-
        cat <&3
    """
    assert machines[0].run(script) == "old\nnew\n"


READS_INTO_MAPPING = """
import errno, mmap, os
file = os.open("mapped", os.O_RDWR)
memory = mmap.mmap(file, 4096)
print(os.getpid(), flush=True)
os.readv(0, [memory])
try:
    os.fsync(file)
except OSError as error:
    print(errno.errorcode[error.errno])
"""


def test_fsync_reports_a_lost_read_into_a_mapping(machines):
    """Node 1 takes the file while a read from its pipe has pinned the page on node 2."""
    reader = shlex.join(["onnode", "2", "python3", "-c", READS_INTO_MAPPING])
    script = f"""
        head -c 4096 /dev/zero >mapped; rm -f said
        {{
            until [ -s said ] && grep -q request_wait /proc/$(cat said)/wchan; do sleep 0.5; done
            echo other >>mapped; echo data
        }} | {reader} | cat >said
        tail -n1 said
    """
    assert machines[0].run(script) == "EIO\n"


def test_a_long_job_resumes_after_a_stop(machines):
    alpha = machines[0]
    job = "echo $$; until [ -e go ]; do sleep 1; done; echo $$; cat"
    alpha.run(f"echo input | longjob job sh -c '{job}'")
    wait_until(lambda: alpha.try_run("cat job/output").out, "the job runs")
    alpha.run("longjob --stop job && longjob --resume job && touch go && longjob --wait job")
    before, after, read = alpha.run("cat job/output").split()
    assert (after, read) == (before, "input")
    log = alpha.run("cat job/log; rm -r job go")
    assert log.count("starting from the beginning") == 1
    assert "this kernel cannot report the job's changes" in log


def test_two_nodes_overwrite_no_output(machines):
    alpha = machines[0]
    assert alpha.run("{ echo a; onnode 2 echo b; echo c; } >out; cat out") == "a\nb\nc\n"
    alpha.run("rm -f log; onall sh -c 'for i in $(seq 400); do echo $i; done >>log'")
    assert alpha.run("wc -l <log") == "800\n"


def test_a_foreign_reader_stops_and_goes_on(machines):
    with pexpect.spawn(f"ssh -tF {machines[0].config} alpha", timeout=60) as shell:
        for seen, typed in (
            ("# ", "onnode 2 sh -c 'echo rea\"\"dy; exec tr a b'\r"),
            ("ready", "aa\r"),
            ("bb", "\x1a"),
            ("Stopped.*# ", "fg\r"),
            ("tr a b", "aaa\r"),
            ("bbb", "\x03"),
        ):
            shell.expect(seen)
            shell.send(typed)
        shell.expect("# ")
    assert "Traceback" not in machines[0].run("ssi logs")


def test_the_older_half_waits_for_the_half_that_went_on(machines):
    alpha, beta, _ = machines
    survive(machines, beta, alpha.pull_plug)
    records = beta.run("cat journal")
    beta.run("sync")
    beta.pull_plug()
    alpha.switch_on()
    alpha.wait_said("waiting for the nodes that have the root file system mounted")
    boot(beta)
    alpha.wait_login()
    wait_whole(alpha)
    beta.pull_plug()
    assert alpha.run("cat journal") == records


def test_one_half_starts_alone_when_the_administrator_says_so(machines):
    alpha, beta, _ = machines
    boot(beta)
    wait_whole(alpha)
    alpha.run("echo kept >both; sync")
    beta.run("""mount /dev/vda1 /mnt &&
        sed -i '/linux/s/$/ ssi.alone=yes ssi.version=next/' /mnt/boot/grub/ssi/*.cfg
        umount /mnt""")
    alpha.pull_plug()
    beta.pull_plug()
    boot(beta)
    assert beta.run("cat both; cluster") == "kept\n2\n"


def test_a_machine_of_another_version_is_refused(machines):
    """The last boot has given beta another version."""
    alpha, beta, _ = machines
    alpha.switch_on()
    alpha.wait_off()
    assert "node2 runs a different version" in alpha.console.read_text(errors="replace")
    wait_until(lambda: "node1 runs a different version" in beta.run("ssi logs"), "the log says why")
    assert beta.run("touch both; cluster") == "2\n"

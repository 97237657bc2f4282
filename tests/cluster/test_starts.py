# SPDX-License-Identifier: GPL-2.0-or-later
"""A command on another node acts, and others act on it, before ssid knows of its start."""

from __future__ import annotations

import contextlib
import time

import pytest

from support.clusters import FIND_DAEMON, run_in_ramdisk
from support.relatives import move

# The lease holds up the script's execution until the standard input ends.
LEASES = """
import fcntl, os, signal, sys
with open("/mnt/opens", "w") as script:
    script.write(f"#!/bin/sh\\n{sys.argv[1]}\\n")
os.chmod("/mnt/opens", 0o755)
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGIO])
fcntl.fcntl(os.open("/mnt/opens", os.O_RDONLY), fcntl.F_SETLEASE, fcntl.F_WRLCK)
print(flush=True)
signal.sigwait([signal.SIGIO])
print(flush=True)
sys.stdin.read()
"""


@contextlib.contextmanager
def held(trio, command, start="onnode 2"):
    """Yield a shell that starts `command` on node 2, its PID, the command's PID, and the lease."""
    trio.run(2, "mount", "-t", "tmpfs", "leases", "/mnt")
    lease = trio.start(2, "python3", "-c", LEASES, command)
    lease.stdout.readline()
    shell = trio.start(1, "sh", "-c", f"{start} /mnt/opens & echo $$ $!; wait $!; echo $?")
    parent, pid = shell.stdout.readline().decode().split()
    lease.stdout.readline()
    try:
        yield shell, parent, pid, lease
    finally:
        lease.kill()
        run_in_ramdisk(trio, 2, f"kill -CONT {parent}; kill -9 {pid}")
        trio.run(2, "umount", "--lazy", "/mnt")


def start_unreported(trio, stand_in, lease, seconds):
    """Let the command run, while its stand-in stands still for some seconds."""
    assert run_in_ramdisk(trio, 2, f"kill -STOP {stand_in}").status == 0
    lease.communicate()
    resume = f"(sleep {seconds}; kill -CONT {stand_in}) </dev/null >/dev/null 2>&1 &"
    assert not seconds or run_in_ramdisk(trio, 2, resume).status == 0


AT_A_TERMINAL = "import pty; pty.spawn(['sh', '-c', 'echo $$; onnode 2 /mnt/opens; echo $?'])"


def test_a_command_opens_its_terminal(trio):
    trio.run(2, "mount", "-t", "tmpfs", "leases", "/mnt")
    lease = trio.start(2, "python3", "-c", LEASES, "echo opened >/dev/tty")
    assert lease.stdout
    lease.stdout.readline()
    shell = trio.start(1, "python3", "-c", AT_A_TERMINAL)
    assert shell.stdout
    stand_in = int(shell.stdout.readline())
    lease.stdout.readline()
    assert run_in_ramdisk(trio, 2, f"kill -STOP {stand_in}").status == 0
    lease.communicate()
    assert run_in_ramdisk(trio, 2, f"sleep 1; kill -CONT {stand_in}").status == 0
    said = shell.communicate()[0]
    trio.run(2, "umount", "/mnt")
    assert said == b"opened\r\n0\r\n"


@pytest.mark.parametrize("is_pinned", [False, True])
def test_a_command_is_sent_home(trio, is_pinned):
    start = "onnode -p 2" if is_pinned else "onnode 2"
    with held(trio, "exec sleep 1000", start) as (shell, stand_in, pid, lease):
        start_unreported(trio, stand_in, lease, 7)
        if is_pinned:
            trio.run(1, "migrate", "--unpin", pid)
        move(trio, pid, 1)
        trio.run(3, "kill", pid)
        assert shell.communicate()[0] == b"143\n"


# As CRIU does with pending signals: only the process itself may name the kernel as the sender.
SIGNALS_ITSELF = """
import ctypes, os, signal, struct
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
info = struct.pack("3i116x", signal.SIGALRM, 0, 0x80)
failed = ctypes.CDLL(None).syscall(129, os.getpid(), signal.SIGALRM, info)
print(failed, signal.SIGALRM in signal.sigpending())
"""


def test_a_command_signals_itself(trio):
    with held(trio, f"exec python3 -c '{SIGNALS_ITSELF}'") as (shell, stand_in, _, lease):
        start_unreported(trio, stand_in, lease, 0)
        assert shell.stdout.readline() == b"0 True\n"
        run_in_ramdisk(trio, 2, f"kill -CONT {stand_in}")
        assert shell.communicate()[0] == b"0\n"


def test_a_command_signals_its_group(trio):
    command = "trap : TERM; (trap - TERM; exec sleep 1000) & sleep 0.5; kill 0; wait; wait; exit 7"
    with held(trio, command, "setsid onnode 2") as (shell, stand_in, _, lease):
        start_unreported(trio, stand_in, lease, 1)
        assert shell.communicate(timeout=60)[0] == b"7\n"


def test_a_command_is_stopped_and_continued(trio):
    with held(trio, "exec sleep 1000") as (shell, _, pid, lease):
        script = "echo; kill -STOP $0; until ps -o s= $0 | grep -q T; do :; done; kill -CONT $0"
        signals = trio.start(1, "sh", "-c", script, pid)
        signals.stdout.readline()
        time.sleep(1)  # a stop that comes only after the start must work as well
        lease.communicate()
        signals.communicate(timeout=60)
        trio.run(1, "kill", pid)
        assert shell.communicate(timeout=60)[0] == b"143\n"


def test_a_command_handles_a_signal_that_its_slow_ghost_has_received(trio):
    command = "trap 'exit 7' TERM; echo ready; while sleep 0.1; do :; done"
    with held(trio, command) as (shell, _, pid, lease):
        assert run_in_ramdisk(trio, 1, f"kill -STOP {pid}").status == 0
        lease.communicate()
        assert shell.stdout.readline() == b"ready\n"
        assert trio.run(3, "where_pid", pid) == "2\n"
        assert run_in_ramdisk(trio, 1, f"kill -TERM {pid}; kill -CONT {pid}").status == 0
        assert shell.communicate(timeout=60)[0] == b"7\n"


@pytest.mark.short
def test_many_first_commands_start_at_once(trio):
    """Each start opens /dev/null in a thread of ssid, which needs a thread for the first lookup."""
    trio.crash(2)
    trio.boot(2)
    script = "for i in $(seq 12); do onnode 2 echo $i </dev/null & done | wc -l"
    hold = "kill -STOP $daemon; touch /sysroot/run/held; sleep 8; kill -CONT $daemon"
    starts = trio.start(1, "sh", "-c", f"until rm /run/held; do sleep 0.1; done; {script}")
    assert run_in_ramdisk(trio, 2, FIND_DAEMON + hold).status == 0
    assert starts.communicate(timeout=60)[0] == b"12\n"

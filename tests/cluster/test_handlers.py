# SPDX-License-Identifier: GPL-2.0-or-later
"""A signal handler interrupts a call to another node only where it would on one machine."""

from __future__ import annotations

import pytest

from support.clusters import find_ioproxy, run_in_ramdisk

HANDLES = """
import ctypes, os, signal, struct, sys, time
libc = ctypes.CDLL(None, use_errno=True)
signal.signal(signal.SIGALRM, lambda *_: None)
"""

NEVER_WAITS = f"""{HANDLES}
semaphores, queue = map(int, sys.argv[1:])
message = ctypes.create_string_buffer(struct.pack("q", 1), 16)
signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)
results = set()
for _ in range(500):
    results.add(libc.semop(semaphores, struct.pack("Hhh", 0, 1, 0), 1))
    results.add(libc.msgsnd(queue, message, 0, 0))
    results.add(libc.msgrcv(queue, message, 0, 0, 0o4000))
waited = libc.msgrcv(queue, message, 0, 0, 0), os.strerror(ctypes.get_errno())
signal.setitimer(signal.ITIMER_REAL, 0)
print(results, libc.semctl(semaphores, 0, 12), *waited)
"""


def test_system_v_calls_that_need_not_wait(trio):
    ids = [trio.run(1, "ipcmk", *words).split()[-1] for words in (["-S", "1"], ["-Q"])]
    try:
        assert trio.python(2, NEVER_WAITS, *ids) == "{0} 500 -1 Interrupted system call\n"
    finally:
        trio.run(1, "ipcrm", "-s", ids[0], "-q", ids[1])


TWO_LOCK = f"""{HANDLES}
if os.fork():
    signal.alarm(3)
    print("first", libc.flock(9, 2), flush=True)
    time.sleep(1)
    libc.flock(8, 8)
    os.wait()
else:
    time.sleep(1)
    print("second", libc.flock(9, 2), flush=True)
"""


def test_a_signal_ends_only_its_receivers_wait_for_a_common_flock(trio):
    script = 'exec 8>common 9>common; flock 8; onnode 2 python3 -c "$0"; rm common'
    said = trio.run(1, "timeout", "-s", "KILL", "60", "bash", "-c", script, TWO_LOCK)
    assert said == "first -1\nsecond 0\n"


WRITES = f"""{HANDLES}
fd = os.open("long", os.O_WRONLY)
print(os.getpid(), flush=True)
print(libc.write(fd, bytes(120_000), 120_000))
"""


@pytest.mark.slow
def test_an_interrupted_write_counts_what_a_dead_home_has_taken(trio):
    trio.run(1, "mkfifo", "long")
    home = trio.start(3, "sh", "-c", "exec 3<>long; echo; exec cat")
    home.stdout.readline()
    script = "exec 3<long; head -c 4096 <&3 | wc -c; exec cat"
    with trio.start(2, "sh", "-c", script) as reader, trio.start_python(1, WRITES) as writer:
        pid = writer.stdout.readline().decode().strip()
        assert reader.stdout.readline() == b"4096\n"
        run_in_ramdisk(trio, 3, f"kill -STOP {find_ioproxy(trio, 3)}")
        trio.run(1, "kill", "-ALRM", pid)
        trio.crash(3)
        written = int(writer.stdout.read())
    home.communicate()
    trio.run(1, "rm", "long")
    trio.reset(1, 2, 3)
    assert written >= 4096

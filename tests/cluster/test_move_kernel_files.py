# SPDX-License-Identifier: GPL-2.0-or-later
"""A process that keeps files of /proc and /sys open moves, is saved, and goes on reading them."""

from __future__ import annotations

import shlex

import pytest

from ssi.testing import wait_until
from support.jobs import Desk, Job

READER = """
import os, sys, time
FILES = (
    "/proc/stat /proc/meminfo /proc/uptime /proc/vmstat /proc/net/dev /proc/mounts /proc/self/stat "
    "/proc/self/maps /proc/sys/kernel/ostype /sys/devices/system/cpu/online"
)
files = {path: os.open(path, os.O_RDONLY) for path in [*FILES.split(), *sys.argv[1:]]}
starts = {path: os.read(fd, 3) for path, fd in files.items()}
top, here = os.open("/proc", os.O_DIRECTORY), os.getcwd()
os.chdir("/sys/class")
open(f"{here}/ready", "w").close()
while not os.path.exists(f"{here}/go"):
    time.sleep(0.1)
print(os.read(files["/proc/sys/kernel/ostype"], 99), os.getcwd(), "net" in os.listdir())
own = os.pread(files["/proc/self/stat"], 99, 0)
print(str(os.getpid()) in os.listdir(top), b"(python3)" in own)
print([path for path, fd in files.items() if not os.pread(fd, 99, 0)])
for path in sys.argv[1:]:
    print(os.pread(files[path], 99, 0))
"""
EXPECTED = "b'ux\\n' /sys/class True\nTrue True\n[]\n"


def start_reader(cluster, *paths):
    expected = EXPECTED + "b'sleep\\n'\n" * len(paths)
    return Job(cluster, 2, shlex.join(["python3", "-c", READER, *paths]), expected)


@pytest.mark.short
def test_the_files_can_be_read_after_moves(trio):
    desk = Desk(trio, 2)
    others = [desk.detach(node, "exec sleep 1000") for node in (2, 3)]
    job = start_reader(trio, *(f"/proc/{pid}/comm" for pid in others))
    for node in 3, 1, 2, 1:
        job.run(1, f"migrate --tree {node} {job.pid}")
    job.finish(1)
    desk.run(1, f"kill {' '.join(others)}")


def test_the_files_can_be_read_after_a_restart(trio):
    job = start_reader(trio)
    job.run(1, f"checkpoint --tree -k {job.pid} saved")
    job.detach(3, "restart saved", "errors")
    look = f"cat errors; where_pid {job.pid}"
    assert wait_until(lambda: job.try_run(1, look).out, "the restart has an end") == "3\n"
    job.finish(1)


def test_a_moved_position_reveals_no_addresses_of_another_user(trio):
    """The kernel formats /proc/PID/stat for the process that seeks, and keeps the text."""
    other = trio.run(3, "sh", "-c", "setsid sleep 1000 >/dev/null 2>&1 & echo $!").strip()
    program = f"""
import os, time
fd = os.open("/proc/{other}/stat", os.O_RDONLY)
os.read(fd, 1), open("ready", "w").close()
while not os.path.exists("go"):
    time.sleep(0.1)
print("start of the stack:", os.read(fd, 999).split()[27].decode())
"""
    job = Job(trio, 2, shlex.join(["python3", "-c", program]), "start of the stack: 0\n")
    job.run(1, f"migrate --tree 3 {job.pid}")
    job.finish(1)
    trio.run(3, "kill", other)


def test_a_file_with_a_name_from_proc_is_an_ordinary_file(trio):
    script = """
    cd /root
    setsid sleep 100 </dev/null >children 2>mountinfo &
    until [ "$(cat /proc/$!/comm)" = sleep ]; do sleep 0.1; done
    pid=$!
    checkpoint -k $pid named && wait $pid
    restart named &
    until [ "$(cat /proc/$pid/comm 2>&1)" = sleep ]; do kill -0 $! || exit; sleep 0.1; done
    readlink /proc/$pid/fd/[12]
    kill $pid
    """
    assert trio.run(1, "sh", "-c", script).split() == ["/root/children", "/root/mountinfo"]

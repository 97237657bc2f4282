# SPDX-License-Identifier: GPL-2.0-or-later
"""Nodes with several CPUs: `ssi start --cpus`."""

import hashlib
import json
import os

import pytest

from ssi.testing import wait_until
from support.clusters import DISK, started
from support.marks import only_with

# Two processes add to their own words of one page of the root, one on each node. The kernel takes
# the page away on one CPU while the process writes on the other.
ADD = """
import mmap, os, sys, time
word, seconds = map(int, sys.argv[1:])
os.sched_setaffinity(0, {1})
with open("/root/page", "r+b") as file:
    words = memoryview(mmap.mmap(file.fileno(), 0)).cast("q")
count, end = 0, time.monotonic() + seconds
while time.monotonic() < end:
    for _ in range(100000):
        words[word] += 1
    count += 100000
print(count, words[word])
"""

# Another CPU swaps a process's pages out while the process adds to them.
SWAPPED = """
import ctypes, mmap, os, time
PROCESS_MADVISE, PAGEOUT = 440, 21
page = mmap.mmap(-1, 4096, flags=mmap.MAP_PRIVATE)
words = memoryview(page).cast("q")
os.sched_setaffinity(0, {0})
if not (child := os.fork()):
    # A new page waits in a list of its CPU, from which another CPU cannot swap the page out.
    words[1] = 1  # a page of zeros would never reach the disk
    os.sched_setaffinity(0, {1})
    count, end = 0, time.monotonic() + 3
    while time.monotonic() < end:
        for _ in range(100000):
            words[0] += 1
        count += 100000
    print(count, words[0], flush=True)
    os._exit(0)
vector = (ctypes.c_size_t * 2)(ctypes.addressof(ctypes.c_char.from_buffer(page)), 4096)
fd, call = os.pidfd_open(child), ctypes.CDLL(None).syscall
while not os.waitpid(child, os.WNOHANG)[0]:
    call(PROCESS_MADVISE, fd, vector, ctypes.c_size_t(1), PAGEOUT, 0)
"""


@pytest.fixture(scope="module")
def pair(ssi):
    with started(ssi, 2, "--cpus", "2") as cluster:
        yield cluster


def test_each_node_has_its_cpus_and_the_cluster_has_all(pair):
    assert pair.python(2, "import os; print(*os.sched_getaffinity(0))") == "0 1\n"
    assert pair.run(1, "nproc") == "4\n"
    wait_until(lambda: len(json.loads(pair.run(1, "loads", "--json"))) == 2, "both have told")
    assert [one["processors"] for one in json.loads(pair.run(1, "loads", "--json"))] == [2, 2]


@only_with("uml")
def test_a_node_is_bound_to_as_many_cpus_of_the_host(pair):
    there = len(os.sched_getaffinity(0))
    assert len(os.sched_getaffinity(pair.status()[1]["pid"])) == min(2, there)


def test_no_write_to_a_mapped_file_is_lost_when_another_node_takes_the_page(pair):
    pair.run(1, "truncate", "-s", "4096", "/root/page")
    adders = [pair.start_python(node, ADD, str(node), "4") for node in (1, 2)]
    for adder in adders:
        out, err = adder.communicate(timeout=120)
        assert adder.returncode == 0, err
        count, word = out.split()
        assert word == count


def test_no_write_is_lost_when_another_cpu_swaps_the_page_out(pair):
    wait_until(lambda: f"{DISK}b" in pair.run(1, "cat", "/proc/swaps"), "there is swap")
    count, word = pair.python(1, SWAPPED).split()
    assert word == count
    assert "pswpout 0\n" not in pair.run(1, "cat", "/run/ssi/proc/vmstat")


def test_a_process_with_threads_moves(pair):
    script = """if True:
        import subprocess, threading, os
        done, sums = threading.Event(), []
        def work():
            while not done.is_set():
                sums.append(sum(range(100000)))
        threads = [threading.Thread(target=work) for _ in range(3)]
        for thread in threads:
            thread.start()
        subprocess.run(["migrate", "2", str(os.getpid())], check=True)
        done.set()
        for thread in threads:
            thread.join()
        print(os.uname().nodename, *set(sums))
    """
    assert pair.python(1, script) == "node2 4999950000\n"


def test_the_input_of_a_command_arrives_whole(pair):
    """ssid reads the serial line on one CPU, and the line's interrupt comes on the other."""
    pair.run(1, "sh", "-c", "taskset -p 2 $(cat /run/ssi/proc/1/root/run/ssi/ssid.pid)")
    given = os.urandom(64 << 20)
    assert pair.run(1, "md5sum", given=given).split()[0] == hashlib.md5(given).hexdigest()

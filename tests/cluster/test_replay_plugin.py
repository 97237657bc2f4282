# SPDX-License-Identifier: GPL-2.0-or-later
"""The pytest options for replays, as a normal user with the wheel types them."""

import re
import shutil
import subprocess

import pytest

from ssi.host.paths import TOP
from support.replays import CAN_REPLAY, loaded_host
from support.strangers import run_pytest, start_pytest

pytestmark = [*CAN_REPLAY, pytest.mark.usefixtures("nothing_is_left")]

HEAD = """
import os, time, pytest
pytestmark = pytest.mark.ssi(1, separate=True, replay=True)
"""
VERIFIED = f"""{HEAD}
RDRAND = '''
import ctypes, mmap
code = mmap.mmap(-1, 4096, prot=7)
code.write(bytes.fromhex("0fc7f0c3"))
print(ctypes.CFUNCTYPE(ctypes.c_uint)(ctypes.addressof(ctypes.c_char.from_buffer(code)))())
'''
def test_same(ssi_cluster):
    ssi_cluster.node(1).run("echo", ssi_cluster.random.randrange(99))

def test_by_host(ssi_cluster):
    ssi_cluster.node(1).run("echo", os.urandom(4).hex())

def test_by_rdrand(ssi_cluster):
    ssi_cluster.node(1).run("python3", "-c", RDRAND)

def test_without_cluster():
    pass
"""
SEEDED = f"""{HEAD}
@pytest.mark.parametrize("word", ["a b"])
def test_seed(ssi_cluster, word):
    assert ssi_cluster.seed != 3
"""
SHRUNK = f"""{HEAD}
def test_needs_two_faults(ssi_cluster):
    [node] = ssi_cluster.nodes
    job = node.spawn("sleep", 1000)
    with ssi_cluster.random_faults(seconds=0.2) as schedule:
        schedule.wait(5)
    assert not (job.poll() and any(fault.startswith("skew") for fault in schedule.faults))
"""
STOPPED = f"""{HEAD}
def test_counts(ssi_cluster):
    [node] = ssi_cluster.nodes
    def count():
        with node.skewed(1000):
            try:
                node.run("sh", "-c", "while sleep 1; do echo >>count; done")
            finally:
                time.sleep(1)  # the test has ended by then
    ssi_cluster.thread(count).join()
"""


def run_line(stranger, command):
    """Run a command that pytest has printed."""
    return stranger.person.start(["sh", "-c", command], stdout=subprocess.PIPE, text=True)


def find_digest(said):
    return re.search(r"^seed \d+, digest (\w+)", said, re.M)[1]


def test_the_example_of_the_guide(stranger):
    example = re.search("```python\n(.*?)```", (TOP / "docs/guide/replay.md").read_text(), re.S)
    assert "= 1 passed" in run_pytest(stranger, example[1])


def test_verify_names_the_first_difference(stranger):
    said = run_pytest(stranger, VERIFIED, "--ssi-verify")
    assert "= 2 failed, 2 passed" in said, said
    assert re.search(r"::test_same: two runs have had seed \d+, digest", said)
    assert re.search(r"first run: .* the test sends .*ARGV echo.*\n.*second run: .*echo", said)
    assert re.search(r"first run: .* node1 runs .*\n.*second run: .* node1 runs", said)


def test_a_search_lists_the_failing_seeds_and_the_printed_command_repeats_one(stranger):
    said = run_pytest(stranger, SEEDED, "--ssi-seeds", "4", "-n2")
    assert "= 1 failed, 3 passed" in said, said
    assert "ssi: failing seeds among 4: 3\n" in said
    command = re.search("repeat it with (SSI_SEED=3 .*)", said)[1]
    again = run_line(stranger, command).communicate()[0]
    assert find_digest(again) == find_digest(said)
    assert "ReplayWarning" not in again

    other_cpu = re.sub(r"(ORIGIN=\w+)-\w+", r"\1-0", command)
    assert "from a run with another CPU model," in run_line(stranger, other_cpu).communicate()[0]
    # pytest's cache remembers the origin, so that the seed alone is enough.
    stranger.images.root.touch()
    bare = run_line(stranger, re.sub(r"SSI_ORIGIN=\S+", "", command)).communicate()[0]
    assert "the seed 3 is from a run with other images," in bare


def test_shrinking_leaves_the_faults_that_matter(stranger):
    said = run_pytest(stranger, SHRUNK, "--ssi-shrink")
    found = re.search(r"it fails with 2 of \d random faults: (.*)\n(.*)\n(.*)", said)
    assert found, said
    assert {line.split()[1] for line in found.groups()[1:]} == {"skew", "crash"}
    again = run_line(stranger, found[1]).communicate()[0]
    assert "= 1 failed" in again
    assert "drift" not in again


def test_a_stopped_run_is_held_for_exec_and_gdb(stranger):
    said = run_pytest(stranger, STOPPED, "--ssi-stop-at", "20.5")
    number = re.search(r"cluster (\d+) is held at 20\.50\d+ s", said)[1]
    assert "= 1 skipped" in said

    def read_clock():
        gdb = "gdb", "--lines", "1", "--", "-batch", "-ex", "backtrace"
        assert "end_slice" in (trace := stranger(*gdb)) or "await_slice" in trace
        return float(stranger("exec", "1", "cut", "-d ", "-f1", "/proc/uptime"))

    assert 20.4 < read_clock() < 20.7
    assert stranger("exec", "1", "wc", "-l", "count") == "19 count\n"
    assert stranger("fault") == "node1: clock +1000s\n"
    stepping = "-ex", "break replay_enter_kernel", "-ex", "continue", "-ex", "backtrace"
    assert "in userspace" in stranger("gdb", "--lines", "1", "--", "-batch", *stepping)
    before_s = read_clock()
    stranger("exec", "1", "sleep", "2")
    assert 2 < read_clock() - before_s < 2.5
    stranger("stop", number)
    stranger("clean", "--kept", number)


def test_options_that_have_no_effect_say_so(stranger):
    said = run_pytest(stranger, "def test_nothing(): pass", "--ssi-seeds", "3")
    assert "no test has run as a replay" in said
    said = run_pytest(stranger, SEEDED, "--ssi-stop-at", "1000")
    assert "before --ssi-stop-at" in said


@pytest.mark.timeout(3600)
def test_the_search_finds_the_race_of_the_example(stranger):
    shutil.copytree(TOP / "examples/replay", stranger.person.home / "race")
    words = "race", "-n2", "-pno:cacheprovider", "--ssi-seeds", "200", "--maxfail=1"
    said = start_pytest(stranger, *words).communicate()[0]
    assert "assert not ['" in said, said
    command = re.search("repeat it with (.*)", said)[1]
    for _ in range(10):
        again = run_line(stranger, f"{command} -pno:cacheprovider").communicate()[0]
        assert find_digest(again) == find_digest(said)


@pytest.mark.soak
@pytest.mark.timeout(7200)
def test_etcd_under_random_faults_has_one_digest(stranger):
    shutil.copytree(TOP / "examples/etcd", stranger.person.home / "etcd")
    command = "SSI_SEED=1 pytest etcd -k random_faults --ssi-replay --ssi-verify -pno:cacheprovider"

    def list_digests():
        runs = (run_line(stranger, command).communicate()[0] for _ in range(5))
        return {re.search(r"two runs have had seed 1, digest (\w+)", said)[1] for said in runs}

    digests = list_digests()
    with loaded_host():
        digests |= list_digests()
    assert len(digests) == 1

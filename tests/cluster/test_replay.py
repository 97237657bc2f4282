# SPDX-License-Identifier: GPL-2.0-or-later
"""A seed decides the whole run of a replay, and what would break that is refused or reported."""

import gc
import http.client
import json
import os
import random
import re
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from ssi.common.errors import UsageError
from ssi.host.cluster.requests import Net
from ssi.host.net.faults import Faults
from ssi.host.paths import TOP
from ssi.host.processes import list_descendants, read_proc
from ssi.testing import Cluster, NodeLost, ReplayError, wait_until
from ssi.testing.schedule import KINDS
from support.replays import CAN_REPLAY, loaded_host, replayed

pytestmark = CAN_REPLAY

PROGRAMS = TOP / "tests/programs/replay"
LANGUAGES = {
    "packages": ["gcc", "libc6-dev", "golang-go", "default-jdk-headless"],
    "setup": PROGRAMS / "setup.sh",
    "volumes": [f"{PROGRAMS}:/src:ro"],
    "memory": 600,
}
RACES = ["./race-c"], ["python3", "race.py"], ["./race-go"], ["java", "Race"]


def play_scenario(builder, *seeds):
    """Return the outputs of scenario.py, whose runs compete for the host, as a normal user."""
    person, runs = builder.person, []
    for number, seed in enumerate(seeds):
        (volume := person.home / f"volume{number}").mkdir(exist_ok=True)
        volume.chmod(0o777)
        argv = "env", f"PYTHONPATH={person.top}/src", "python3", "-c"
        text = (PROGRAMS / "scenario.py").read_text()
        runs.append(person.start([*argv, text, str(seed), volume], stdout=subprocess.PIPE))
    outputs = [run.communicate()[0].decode() for run in runs]
    assert [run.returncode for run in runs] == [0] * len(seeds)
    return outputs


@pytest.mark.short
def test_two_runs_are_the_same(builder):
    """A kernel patch that reads the host's clock or random numbers fails this test."""
    first, second = play_scenario(builder, 7, 7)
    assert first == second
    assert re.search(r"\n60\d\.\d+ [0-9a-f]{16}\n$", first)


def test_another_seed_gives_another_run(builder):
    first, second = play_scenario(builder, 7, 8)
    assert {*first.splitlines()} & {*second.splitlines()} == {
        "",
        "the same contents, at another time",
    }


@pytest.mark.timeout(3600)
def test_programs_in_four_languages_have_one_digest():
    def run(seed):
        with replayed(seed, **LANGUAGES) as cluster:
            return tuple((cluster.node(1).run(*argv).stdout, cluster.digest) for argv in RACES)

    results = {run(1) for _ in range(10)}
    with loaded_host():
        results |= {run(1) for _ in range(10)}
    [first] = results
    assert not {text for text, _ in first} & {text for text, _ in run(2)}
    assert int(first[0][0].split()[0]) < 4000, "the threads have not interleaved"


@pytest.mark.parametrize("separate", [True, False])
def test_random_faults_of_all_kinds_repeat(separate):
    def run():
        with replayed(3, 3, separate=separate) as cluster:
            with cluster.random_faults(seconds=0.5) as schedule:
                schedule.wait(len(KINDS))
            return schedule.faults, cluster.now(), cluster.digest

    first = run()
    assert len({fault.split()[0] for fault in first[0]}) == len(KINDS)
    assert run() == first


@pytest.mark.filterwarnings("error")
def test_the_faults_have_their_effects_in_virtual_time():
    def measure(node, *argv):
        began_s = cluster.now()
        node.run(*argv)
        return cluster.now() - began_s

    def fails(node, *argv):
        return node.run(*argv, check=False).stderr

    write = "dd", "if=/dev/zero", "of=file", "bs=64k", "count=1", "conv=fsync", "status=none"
    with replayed(1, 2) as cluster:
        a, b = cluster.nodes
        a.spawn("nc", "-lk", 7000)
        a.wait_for_port(7000)
        connect = "nc", "-zvw", 3, a.name, 7000
        with cluster.partition([a], [b]):
            assert "timed out" in fails(b, *connect)
        with cluster.cut(a, b):
            assert "timed out" in fails(b, *connect)
        with cluster.delay(seconds=0.2):
            assert 0.4 < measure(b, *connect) < 0.5
        with a.skewed(1000):
            assert float(a.run("date", "+%s.%N").stdout) - int(b.run("date", "+%s").stdout) > 999
        with a.drifting(10):
            assert 90 < measure(a, "sleep", 100) < 92
        sleeper = a.spawn("sh", "-c", "echo; sleep 1")
        sleeper.wait_for_output("\n")
        with a.paused():
            cluster.sleep(100)
            assert sleeper.poll() is None
        assert sleeper.wait() == 0
        with a.slow_disk(2):
            assert measure(a, *write) > 2
        with a.full_disk():
            assert "No space left" in fails(a, *write, "of=other")
        with a.failing_fsync("file"):
            assert "Input/output error" in fails(a, *write)
        b.run("sh", "-c", "echo aa >kept; sync")
        b.corrupt("kept", 1)
        b.run("touch", "lost")
        with b.failing_disk():
            assert "Input/output error" in fails(b, *write)
        b.crash()
        b.boot()
        assert b.run("cat", "kept", "lost", check=False, text=False).stdout == b"a\x9e\n"


def test_time_passes_only_while_the_test_waits():
    with replayed(1) as cluster:
        before = cluster.now(), cluster.digest
        job = cluster.node(1).spawn("sh", "-c", "sleep 3600; date +%T")
        ssi = TOP / "bin/ssi"
        listed = subprocess.run([ssi, "ls", "--json"], capture_output=True, check=True)
        assert str(cluster.number) in json.dumps(json.loads(listed.stdout))
        refused = subprocess.run([ssi, "exec", "1", "true"], capture_output=True, check=False)
        assert b"this command would change the run" in refused.stderr
        assert (cluster.now(), cluster.digest) == before
        with pytest.raises(subprocess.TimeoutExpired):
            job.wait(10)
        assert cluster.now() - before[0] == pytest.approx(10, abs=0.01)
        wait_until(lambda: job.poll() == 0, timeout=4000)
        assert job.stdout.startswith("01:00:0")


def test_a_single_image_with_a_mirror_repeats_a_migration_and_a_crash():
    def run():
        with replayed(5, 3, separate=False, options=["--no-file", "--disks=2"]) as cluster:
            job = cluster.node(3).spawn("sh", "-c", "echo $$; read word; echo $word >/root/word")
            cluster.node(3).run("migrate", 2, job.wait_for_output(r"\d+")[0])
            cluster.crash(1)
            job.write("moved\n")
            assert job.wait() == 0
            return cluster.node(3).run("cat", "/root/word").stdout, cluster.digest

    assert run() == run()


def test_a_partition_of_the_interconnect_repeats():
    def run():
        with replayed(5, 3, separate=False) as cluster:
            cluster._ask(Net(Faults((frozenset({1}),))))
            wait_until(lambda: not cluster.node(1).is_up, "the minority is fenced")
            cluster.node(2).run("touch", "/root/written")
            return cluster.now(), cluster.digest

    assert run() == run()


def test_the_garbage_collector_does_not_change_the_run():
    def run(*, collects):
        with replayed(1) as cluster:
            [node] = cluster.nodes
            node.spawn("nc", "-l", 7000)
            node.wait_for_port(7000)
            with node.connect(7000) as connection:
                cycle = [connection.makefile()]
                cycle.append(cycle)
            del cycle
            if collects:
                gc.collect()
            cluster.sleep(0.1)
            return cluster.digest

    assert run(collects=True) == run(collects=False)


def test_a_snapshot_and_a_copy_from_a_crashed_node_work(tmp_path):
    with replayed(1) as cluster:
        [node] = cluster.nodes
        node.run("tee", "file", input="saved")
        cluster.snapshot("one")
        node.crash()
        node.copy_out("file", tmp_path / "file")
        assert (tmp_path / "file").read_text() == "saved"


@pytest.mark.parametrize("replay", [True, False])
def test_threads_and_connections_work_in_both_modes(replay, tmp_path):
    def fetch(via):
        client = http.client.HTTPConnection("localhost")
        client.sock = a.connect(8000, via=via, timeout=5)
        try:
            client.request("GET", "/large")
            with client.getresponse() as response:
                return response.read()
        finally:
            client.close()

    def run():
        nonlocal a
        with Cluster(2, separate=True, replay=replay, seed=4, options=["--no-file"]) as cluster:
            a, b = cluster.nodes
            assert cluster.random.random() == random.Random(4).random()
            a.copy_in(tmp_path / "large", "large")
            with a.connect(8000) as refused, pytest.raises(ConnectionResetError, match="listens"):
                refused.recv(1)
            a.spawn("python3", "-m", "http.server")
            a.wait_for_port(8000)
            threads = [cluster.thread(fetch, via) for via in (None, b)]
            assert [thread.join() == large for thread in threads] == [True, True]
            with cluster.partition([a]), pytest.raises(TimeoutError):
                cluster.thread(fetch, b).join()
            a.copy_out("large", tmp_path / "back")
            assert (tmp_path / "back").read_bytes() == large

            began_s, sleeper = cluster.now(), cluster.thread(cluster.sleep, 1)
            with pytest.raises(TimeoutError):
                sleeper.join(0.1)
            sleeper.join()
            assert cluster.now() - began_s >= 1
            endless = cluster.thread(lambda: [cluster.sleep(0.1) for _ in iter(int, 1)])
            digest = cluster.digest
        wait_until(lambda: endless.is_done)
        with pytest.raises(NodeLost):
            endless.join()
        return digest

    a, large = None, os.urandom(5 << 20)
    (tmp_path / "large").write_bytes(large)
    assert run() == (run() if replay else None)


def test_the_error_of_a_thread_that_nobody_joins_is_raised():
    with pytest.raises(ZeroDivisionError), replayed(1) as cluster:  # noqa: PT012
        cluster.thread(lambda: 1 / 0)
        cluster.sleep(1)


@pytest.mark.short
@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"volumes": ["/tmp:/host"]}, "the writable volume /tmp:/host"),
        ({"roles": {"db": {"volumes": ["/tmp:/host"]}}, "nodes": None}, "the writable volume"),
        ({"ports": ["8080"]}, "forwarded ports"),
        ({"cpus": 2}, "several CPUs"),
        ({"options": ["--hosts", "other"], "separate": False, "nodes": 3}, "remote hosts"),
        ({"options": ["--guarded"]}, "ptrace mode"),
        ({"driver": "qemu"}, "QEMU"),
    ],
)
def test_a_start_refuses_what_runs_in_real_time(settings, reason):
    with pytest.raises((UsageError, ReplayError), match=f"a replay cannot .*{reason}"):
        replayed(1, **settings).__enter__()


def test_a_running_replay_refuses_what_runs_in_real_time():
    with replayed(1, roles={"db": {}, "web": {"memory": "200M"}}, nodes=None) as cluster:
        db = cluster.node("db1")
        for call, reason in (
            (lambda: db.forward(80), "forward a port"),
            (lambda: cluster.install("hello"), "use the uplink"),
            (lambda: cluster.command("ls"), "run `ssi`"),
            (lambda: cluster.restore("saved"), "restore a snapshot"),
        ):
            with pytest.raises(UsageError, match=f"a replay cannot {reason}"):
                call()
        with ThreadPoolExecutor() as pool, pytest.raises(ReplayError, match=r"Cluster\.thread"):
            pool.submit(db.run, "true").result()
        assert "outside" not in cluster.report()["replay"]
        assert db.run("nc", "-zw", 9, "192.168.50.254", 80, check=False).returncode
        assert "db1 has tried to reach the outside network" in cluster.report()["replay"]


def test_a_program_that_spins_is_reported(monkeypatch):
    monkeypatch.setenv("SSI_SPIN_SECONDS", "2")
    with replayed(1) as cluster:
        spin = r"stopped at .* sh \(PID \d+\) on node1 has computed for 2 s without a system call"
        with pytest.raises(ReplayError, match=spin):
            cluster.node(1).run("sh", "-c", "while :; do :; done")
        assert "seed 1" in cluster.report()["replay"]


@pytest.mark.parametrize("victim", ["the kernel of node1", "the process that ran"])
def test_a_process_that_the_host_kills_ends_the_run(victim):
    with replayed(1) as cluster:
        kernel = cluster.status()[1]["pid"]
        stubs = [pid for pid in list_descendants(kernel) if "uml" in read_proc(pid, "comm")]
        for pid in [kernel] if "kernel" in victim else stubs:
            os.kill(pid, signal.SIGKILL)
        with pytest.raises(ReplayError, match=f"the host has killed {victim}"):
            cluster.node(1).run("true")

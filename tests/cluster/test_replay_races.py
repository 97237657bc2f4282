# SPDX-License-Identifier: GPL-2.0-or-later
"""Races of the single system image that the search through seeds has found."""

from ssi.testing import Job
from support.replays import CAN_REPLAY, replayed

pytestmark = CAN_REPLAY

PROBE = """
import os, select, sys
pid, failures = int(sys.argv[1]), set()
probes = {
    "kill": lambda: os.kill(pid, 0),
    "killpg": lambda: os.killpg(pid, 0),
    "getpriority": lambda: os.getpriority(os.PRIO_PROCESS, pid),
    "getpgid": lambda: os.getpgid(pid),
    "pidfd_open": lambda: os.close(os.pidfd_open(pid)),
    "/proc": lambda: open(f"/proc/{pid}/stat").read(),
}
while not select.select([0], [], [], 0.01)[0]:
    for name, probe in probes.items():
        try:
            probe()
        except OSError as error:
            failures.add(f"{name}: {error.strerror}")
    print(sorted(failures), flush=True)
"""
HOLD = """
cd /run/ssi/public; echo arrival-begun wait >fault; echo set
sleep 3; echo go >>fault.reached
"""
WRITER = """
import os, time
file = os.open("numbers", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
os.closerange(0, 3)
number = 0
while os.uname().nodename == "node2":
    os.write(file, b"%d " % (number := number + 1))
    time.sleep(0.005)
os.write(file, b"%d moved" % (number + 1))
"""


def test_a_process_stays_visible_while_its_home_node_boots():
    with replayed(1, 3, separate=False) as cluster:
        asker, host, home = cluster.nodes
        home.run("sh", "-c", "setsid sleep 1000 <&- >&- 2>&- & echo $! >pid")
        pid = asker.run("cat", "pid").stdout.strip()
        home.wait_until("grep", "-q", "sleep", f"/proc/{pid}/comm")
        home.run("migrate", host.number, pid)
        home.crash()
        cluster.sleep(2)
        probe = asker.spawn("python3", "-c", PROBE, pid, env={"SSI_PROC": "cluster"})
        probe.wait_for_output("\n")
        home.boot()
        probe.write("", close=True)
        assert probe.wait() == 0
        assert {*probe.stdout.splitlines()} == {"[]"}


def test_a_process_that_outlives_the_source_of_its_migration_keeps_its_writes():
    with replayed(1, 3, separate=False) as cluster:
        reader, source, target = cluster.nodes
        script = 'setsid python3 -IS -c "$0" </dev/null & echo $!'
        # The outer command returns when the writer has closed its output.
        pid = source.run("sh", "-c", 'echo $(sh -c "$0" "$1" 2>&1)', script, WRITER).stdout.strip()
        # ssid runs no command while it waits there, so one command has to do it all.
        holding = Job(cluster.control, target.number, ["sh", "-c", HOLD], ramdisk=True)
        holding.wait_for_output("set")
        reader.spawn("migrate", target.number, pid)
        cluster.sleep(1)
        source.crash()
        reader.wait_until("grep", "-q", "moved", "numbers")
        numbers = [*map(int, reader.run("cat", "numbers").stdout.split()[:-1])]
        assert numbers == [*range(1, len(numbers) + 1)]


def test_a_migration_ends_when_its_target_is_lost_while_the_source_connects():
    with replayed(1, 3, separate=False) as cluster:
        _, source, target = cluster.nodes
        # Of ssid's connections, only those for data go to a high port.
        target.run("ip", "rule", "add", "sport", "32768-60999", "dport", "512-1023", "blackhole")
        pid = source.spawn("sh", "-c", "echo $$; exec sleep 1000").wait_for_output(r"\d+")[0]
        move = source.spawn("migrate", target.number, pid)
        cluster.sleep(1)
        assert move.poll() is None
        target.crash()
        assert move.wait(timeout=3) == 1
        assert "node3 was lost" in move.stderr
        source.run("migrate", 1, pid)

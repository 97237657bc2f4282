# SPDX-License-Identifier: GPL-2.0-or-later
"""Fence agents that wait for their turn hold up no other agent."""

from subprocess import PIPE

# An agent's `dlm_tool status` reads until the end of its connection, and keeps its turn meanwhile.
ASKS_DURING_A_FENCE = """
import fcntl, socket, time
turns = [open(f"/run/fence.{turn}", "w") for turn in range(4)]
for turn in turns:
    fcntl.flock(turn, fcntl.LOCK_EX)
line = socket.socket(socket.AF_UNIX)
line.connect("\\0dlmc_query_sock")
print("connected", flush=True)
while "-> FLOCK" not in open("/proc/locks").read():
    time.sleep(0.1)
line.shutdown(socket.SHUT_WR)
line.settimeout(20)
assert line.recv(1) == b""
"""


def test_a_waiting_agent_inherits_no_connection_of_dlm_controld(trio):
    words = "exec", "-c", str(trio.number), "--ramdisk", "1", "--", "python3", "-c"
    with trio.ssi.person.start(["ssi", *words, ASKS_DURING_A_FENCE], stdout=PIPE) as client:
        assert client.stdout.readline() == b"connected\n"
        trio.crash(3)
        assert client.wait(120) == 0
    trio.run(1, "sync")

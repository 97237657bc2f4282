# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts a process for each workload and receiver of a node: `main.py NODE NAME SEED`.

Prints the PID of the workers' parent, which goes on in the background. A worker exits after a
failure, so that the kernel releases all that the worker held, and the parent starts another.
"""

from __future__ import annotations

import functools
import itertools
import os
import signal
import sys
import time
from collections.abc import Callable, Sequence

from soak.history import FAILED, NODES, WORKING, Operation
from soak.node import channels, commands, counters, moves, network
from soak.node.places import LOG, STOP, STOPPED
from soak.node.worker import IS_EMULATED, SLOWNESS, Worker, call

Action = Callable[[Worker], Sequence[object] | None]

WORKLOADS: dict[str, tuple[Action, float]] = {
    "append": (counters.append, 1),
    "flock": (counters.count_in_file, 1.5),
    "lockf": (counters.count_in_file, 1.5),
    "sqlite": (counters.count_rows, 8),
    "mapping": (counters.count_in_mapping, 2),
    "segment": (counters.count_in_segment, 3),
    "fifo": (channels.send_fifo, 3),
    "unix": (channels.send_unix, 3),
    "msg": (channels.send_msg, 3),
    "mq": (channels.send_mq, 3),
    "address": (network.use_address, 2),
    "move": (network.move_server, 40),
    "pipeline": (commands.pipeline, 5),
    "job": (commands.control_job, 12),
    "group": (commands.signal_group, 12),
    "level": (commands.level, 50),
    "ps": (commands.list_processes, 12),
    "tree": (moves.move_tree, 20),
    "runtime": (moves.move_runtime, 40),
    "checkpoint": (moves.checkpoint, 40),
}
"""Each workload's operation, and the mean seconds between two operations on one of three nodes."""

FIRST_PAUSE_S = 50
"""The longest pause before a worker's first operation, for which the start of a run waits."""

WITH_CRIU = ("tree", "move", "runtime", "level", "checkpoint")
"""The workloads that can run CRIU, which is so slow on emulated CPUs that each gets one worker."""

PR_SET_PDEATHSIG = 1


def _list_workloads(node: int) -> list[str]:
    owners = dict(zip(WITH_CRIU, itertools.cycle(WORKING))) if IS_EMULATED else {}
    return [workload for workload in WORKLOADS if owners.get(workload, node) == node]


def _log(operation: Operation) -> None:
    os.write(2, operation.encode())


def _rest(seconds: float) -> bool:
    """Sleep; tell whether the workload goes on."""
    end = time.monotonic() + seconds
    while not STOP.exists() and (left_s := end - time.monotonic()) > 0:
        time.sleep(min(left_s, 2))
    return not STOP.exists()


def _work(worker: Worker, receivers: dict[str, Action]) -> None:
    if worker.workload in receivers:
        worker.target = worker.node
        worker.perform(receivers[worker.workload])
        time.sleep(1)
        return
    action, pause_s = WORKLOADS[worker.workload]
    pause_s *= SLOWNESS * len(NODES) / len(WORKING)  # each further node makes an operation dearer
    next_s = min(pause_s, FIRST_PAUSE_S) * worker.random.random()
    while _rest(next_s) and worker.perform(action):
        next_s = pause_s * worker.random.uniform(0.5, 1.5)


def _keep_running(node: int, name: str, seed: str, receivers: dict[str, Action]) -> None:
    running: dict[int, str] = {}
    starts = {workload: itertools.count() for workload in (*receivers, *_list_workloads(node))}

    def start(workload: str) -> None:
        worker = Worker(workload, name, node, (seed, next(starts[workload])), _log)
        if not (pid := os.fork()):
            call("prctl", PR_SET_PDEATHSIG, signal.SIGKILL)
            _work(worker, receivers)
            os._exit(0)
        running[pid] = workload

    for workload in starts:
        start(workload)
    while True:
        pid, status = os.wait()
        workload = running.pop(pid)
        if status:
            text = f"the worker of {workload} has ended with {os.waitstatus_to_exitcode(status)}"
            _log(Operation("worker", name, time.time(), time.time(), FAILED, text))
        if workload in receivers or not STOP.exists():
            start(workload)
        elif len(running) == len(receivers):
            STOPPED.touch()


def main(node: str, name: str, seed: str) -> None:
    receivers: dict[str, Action] = {
        "fifo-in": channels.receive_fifo,
        "unix-in": functools.partial(channels.receive_unix, channels.listen_unix(int(node))),
        "msg-in": channels.receive_msg,
        "mq-in": channels.receive_mq,
    }
    log = os.open(LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    is_apart, apart = os.pipe()
    if pid := os.fork():
        os.close(apart)
        os.read(is_apart, 1)  # the command's end would hang up a child that is still in its session
        os.write(1, b"%d\n" % pid)
        return
    os.setsid()
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(log, 1)
    os.dup2(log, 2)
    os.close(apart)
    _keep_running(int(node), name, seed, receivers)


if __name__ == "__main__":
    main(*sys.argv[1:])

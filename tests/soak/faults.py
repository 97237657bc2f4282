# SPDX-License-Identifier: GPL-2.0-or-later
"""The causes of faults. Each function returns when its fault has had its effect."""

from __future__ import annotations

import json
import os
import signal
import time

from soak import probes
from soak.history import FAILED, NODES, OK, Operation, steady_time
from soak.patience import FOR_EVER_S, wait_for_none
from soak.plan import Step
from support.clusters import Cluster, run_in_ramdisk


def cause(cluster: Cluster, step: Step) -> Operation | None:
    """Cause a fault; return the outcome of a command that is itself under test."""
    node = step.node
    match step.kind:
        case "crash":
            cluster.crash(node)
        case "stop":
            return _stop(cluster, node, drains=step.drains)
        case "ssid" | "porter":
            _kill(cluster, node, step.kind)
        case "pause":
            _pause(cluster, node, 2 + 8 * step.strength)
        case "partition":
            change_network(cluster, "partition", str(node))
            wait_for_none(
                lambda: [f"node{node}"] if node in cluster.status() else [], "a split has ended"
            )
        case "loss":
            other = NODES[node % len(NODES)]
            change_network(cluster, "drop", str(node), str(other), f"{1 + 4 * step.strength:.0f}%")
            time.sleep(10)
        case "delay":
            change_network(cluster, "delay", "all", f"{4 + 16 * step.strength:.0f}ms±3ms")
            time.sleep(10)
    return None


def change_network(cluster: Cluster, *words: str) -> None:
    cluster.ssi("net", "-c", str(cluster.number), *words)


def _stop(cluster: Cluster, node: int, *, drains: bool) -> Operation:
    began = steady_time()
    if drains:
        # The node's workers block the drain, and end with the stop.
        done = cluster.ssi.try_("drain", str(cluster.number), str(node), timeout_s=2 * FOR_EVER_S)
        if done.status and "blocks" not in done.out:
            cluster.crash(node)
            return Operation("stop", "host", began, steady_time(), FAILED, str(done))
    words = "stop", str(cluster.number), str(node), "--json", "-t", f"{FOR_EVER_S:.0f}"
    done = cluster.ssi.try_(*words, timeout_s=2 * FOR_EVER_S)
    has_left = done.status == 0 and not json.loads(done.out)["killed"]
    if node in cluster.status():
        cluster.crash(node)
    return Operation("stop", "host", began, steady_time(), OK if has_left else FAILED, str(done))


def _kill(cluster: Cluster, node: int, daemon: str) -> None:
    def find() -> list[int]:
        return [one.pid for one in probes.measure(cluster, node) if one.daemon == daemon]

    (pid,) = find()
    run_in_ramdisk(cluster, node, f"kill -9 {pid}")
    wait_for_none(lambda: [f"node{node}"] if find() in ([], [pid]) else [], f"a new {daemon} runs")


def _pause(cluster: Cluster, node: int, for_s: float) -> None:
    row = cluster.status()[node]

    def send(number: signal.Signals) -> None:
        if host := cluster.hosts.get(row["host"]):
            host.send(number.name.removeprefix("SIG"), -row["pid"])
        else:
            os.killpg(row["pid"], number)

    send(signal.SIGSTOP)
    try:
        time.sleep(for_s)
    finally:
        if node in cluster.status():
            send(signal.SIGCONT)

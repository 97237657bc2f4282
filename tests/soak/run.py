# SPDX-License-Identifier: GPL-2.0-or-later
"""The course of a run: rounds of faults, each followed by a recovery, a calm and the checks."""

from __future__ import annotations

import concurrent.futures
import dataclasses
import itertools
import time
from collections.abc import Callable, Iterable, Iterator

from soak import checks, faults, growth, probes, workers
from soak.admission import DEATHS, SERVED
from soak.history import NODES, WORKING, Sample, steady_time
from soak.journal import Journal
from soak.node.main import WORKLOADS
from soak.node.places import END, USER
from soak.patience import PATIENCE_S, Violation, require, wait_for_none
from soak.plan import Step, plan_rounds, spared_node
from support.clusters import Cluster
from support.hosts import Host


@dataclasses.dataclass(frozen=True)
class Settings:
    seed: int
    minutes: float
    """The time under load after which no further round begins."""
    disks: int
    hosts: int = 1
    """With the supervisor's own host."""
    runtimes: tuple[str, ...] = ("python",)


class Run:
    """One run on a new cluster. The first violations end the run, while the logs are fresh."""

    def __init__(self, cluster: Cluster, settings: Settings, journal: Journal) -> None:
        self._cluster, self._settings, self._journal = cluster, settings, journal
        self._workers: dict[int, workers.NodeWorkers] = {}
        self._starts = itertools.count(1)
        self._judged = 0

    def perform(self) -> None:
        """Carry out the run; raises Violation."""
        seed = self._settings.seed
        for node in NODES:
            self._journal.begin_fault("boot", node)
        self._measure()
        idle = list(self._journal.samples)
        with workers.services(self._cluster, self._settings.runtimes) as port:
            with workers.host_client(self._journal, port, seed):
                end = time.monotonic() + 60 * self._settings.minutes
                self._recover()
                self._wait(self._find_untried, "each workload has succeeded")
                if hosts := self._cluster.hosts:
                    self._kill_host(hosts)
                # Far nodes need node 1 or 2, as a mirror does.
                for steps in plan_rounds(seed, 2 if hosts else self._settings.disks):
                    self._disturb(steps)
                    self._recover()
                    self._calm()
                    if time.monotonic() > end:
                        break
            self._stop_workers()
            self._check_files()
        self._wait(lambda: probes.find_leftovers(self._cluster), "nothing is left")
        self._check(*self._sample())
        self._wait(lambda: growth.check_idle(idle, self._sample()), "the idle daemons shrink")
        for before, after in zip(idle, self._sample(), strict=True):
            self._journal.say(
                f"idle {after.daemon} of node{after.node}: {before.kilobytes} to {after.kilobytes} "
                f"KB, {before.blocks} to {after.blocks} blocks, "
                f"{before.descriptors} to {after.descriptors} descriptors"
            )
        # Neither a refusal nor growth spoils the other checks, so they do not end the run early.
        operations, active = self._journal.snapshot()
        growing = growth.check_memory(self._journal.samples, active)
        require(itertools.chain(checks.check_refusals(operations, active), growing))

    def close(self) -> None:
        while self._workers:
            self._workers.popitem()[1].close()

    def _wait(self, missing: Callable[[], Iterable[str]], what: str) -> None:
        """Wait on a cluster that must keep all its nodes."""

        def look() -> Iterable[str]:
            self._require_nodes(NODES)
            require(self._cluster.tracebacks.read())
            operations, active = self._journal.snapshot()
            require(checks.check_outcomes(operations[self._judged :], active))
            self._judged = len(operations)
            return missing()

        if (waited_s := wait_for_none(look, what)) > PATIENCE_S / 4:
            self._journal.say(f"waited {waited_s:.0f} s until {what}")

    def _require_nodes(self, nodes: Iterable[int]) -> None:
        if lost := set(nodes) - set(self._cluster.status()):
            listing = self._cluster.ssi.try_("ls", "-v")
            raise Violation(f"lost unasked: node {sorted(lost)}\n{listing.out}{listing.err}")

    # -- a round -------------------------------------------------------------------------------

    def _disturb(self, steps: tuple[Step, ...]) -> None:
        def cause(step: Step) -> None:
            time.sleep(step.after_s)
            self._journal.begin_fault(step.kind, step.node)
            if operation := faults.cause(self._cluster, step):
                self._journal.add(operation)

        with concurrent.futures.ThreadPoolExecutor() as pool:
            list(pool.map(cause, steps))
        if self._cluster.ssi.has_faults:
            faults.change_network(self._cluster, "heal")
            self._cluster.ssi.has_faults = False
        self._boot({step.node for step in steps if step.kind in DEATHS})
        for step in steps:
            if step.drains:
                self._cluster.ssi("uncordon", str(self._cluster.number), str(step.node))

    def _kill_host(self, hosts: dict[str, Host]) -> None:
        """Play a round in which a far host dies."""
        nodes = self._cluster.status()
        spared = nodes[spared_node(self._settings.seed)]["host"]
        host = min(hosts.values(), key=lambda one: one.name == spared)
        dead = {node for node, row in nodes.items() if row["host"] == host.name}
        self._journal.say(f"host {host.name} dies")
        for node in dead:
            self._journal.begin_fault("crash", node)
        host.kill()
        wait_for_none(lambda: map(str, dead & self._cluster.status().keys()), "its nodes are lost")
        host.boot()
        self._boot(dead)
        self._recover()
        self._calm()

    def _boot(self, dead: set[int]) -> None:
        self._require_nodes(set(NODES) - dead)
        for node in dead & self._workers.keys():
            self._workers.pop(node).close()
        if dead:
            self._cluster.boot(*dead)

    def _recover(self) -> None:
        """Wait until the cluster is whole and both services work, and end the faults there."""
        cluster = self._cluster
        self._wait(lambda: probes.find_unready(cluster), "all nodes are ready")
        for node in sorted(set(WORKING) - set(self._workers)):
            name, seed = f"{node}.{next(self._starts)}", self._settings.seed
            self._workers[node] = workers.NodeWorkers(cluster, self._journal, node, name, seed)
        self._await_pending("move")
        since = steady_time()
        self._wait(lambda: self._find_silent(since, "address", "published"), "the server answers")
        self._wait(lambda: self._find_stopped_services(since), "both services run")
        self._journal.end_faults()

    def _calm(self) -> None:
        """Wait until all that the faults have touched has ended or works, and check the history."""
        since = steady_time()
        self._await_pending(*WORKLOADS)
        receivers = [f"{name}-in" for name in checks.CHANNELS]
        self._wait(lambda: self._find_silent(since, *receivers), "each receiver gets a word")
        if self._settings.disks == 2:
            self._wait(lambda: probes.find_incomplete_halves(self._cluster), "the mirror is whole")
        for one in self._workers.values():
            one.trim_log()
        self._measure()
        self._check()

    def _await_pending(self, *workloads: str) -> None:
        now = steady_time()
        self._wait(
            lambda: (
                str(one)
                for one in self._journal.pending()
                if one.began < now and one.workload in workloads
            ),
            "an operation has ended",
        )

    def _find_untried(self) -> list[str]:
        done = checks.succeeded(self._journal.operations, *WORKLOADS)
        return sorted(WORKLOADS.keys() - {one.workload for one in done})

    def _find_silent(self, since: float, *workloads: str) -> Iterator[str]:
        """Name the workers of `workloads` that have not succeeded since a time."""
        done = checks.succeeded(self._journal.operations, *workloads)
        heard = {(one.workload, one.worker) for one in done if one.began > since}
        names = [one.name for one in self._workers.values()]
        for workload in workloads:
            for name in ["host"] if workload == "published" else names:
                if (workload, name) not in heard:
                    yield f"{workload} of {name}"

    def _find_stopped_services(self, since: float) -> Iterator[str]:
        for service in "keepalive", "respawn":
            if not any(b.moment > since for b in probes.read_beats(self._cluster, service, "1")):
                yield service

    # -- checks --------------------------------------------------------------------------------

    def _sample(self) -> list[Sample]:
        samples = [one for node in NODES for one in probes.measure(self._cluster, node)]
        if len(samples) != 2 * len(NODES):
            raise Violation(f"a node lacks its ssid or its I/O proxy: {samples}")
        return samples

    def _measure(self) -> None:
        samples = self._sample()
        self._journal.samples += samples
        for one in samples:
            self._journal.write(one)

    def _check(self, *idle: Sample) -> None:
        operations, active = self._journal.snapshot()
        require(
            itertools.chain(
                checks.check_operations(operations, active),
                growth.check_restarts([*self._journal.samples, *idle], active),
            )
        )

    def _stop_workers(self) -> None:
        self._journal.say("the workloads end")
        running = self._workers.values()
        for one in running:
            one.ask_to_stop()
        self._await_pending(*WORKLOADS, "published")
        self._wait(
            lambda: (
                [str(one) for one in self._journal.pending()]
                or [one.name for one in running if not one.has_stopped()]
            ),
            "the workers have stopped",
        )
        self._wait(lambda: checks.check_channels(*self._journal.snapshot()), "all words arrive")
        for one in running:
            one.end_receivers()
        self.close()
        # A dead node's workers may have left a job stopped.
        probes.run(self._cluster, 1, f"touch {END}; pkill -CONT -u {USER}")

    def _check_files(self) -> None:
        operations, active = self._journal.snapshot()
        found: list[str] = []
        for file, workloads in ("append", ["append"]), ("served", ["address", "published"]):
            lines = probes.read_lines(self._cluster, file)
            stored = checks.check_stored(checks.succeeded(operations, *workloads), lines)
            found += (f"{file}: {text}" for text in stored)
        for service, ends in ("keepalive", SERVED), ("respawn", DEATHS):
            beats = probes.read_beats(self._cluster, service)
            found += (f"{service}: {text}" for text in checks.check_service(beats, active, ends))
        require(found)

# SPDX-License-Identifier: GPL-2.0-or-later
"""A made-up feed of a hundred nodes on ten hosts, for the monitors: CI cannot boot so many."""

import asyncio

from ssi.common import wire
from ssi.common.samples import EVERY_S, NodeSample, Process, Sample, Usage
from ssi.monitor.access import Access, HostFacts

NODES = range(1, 101)
DEAD = range(41, 51)
LIVING = [node for node in NODES if node not in DEAD]


class HundredNodes(Access):
    name = "cluster 10001"

    async def run(self, _argv, on_output, **_):
        nodes = [
            NodeSample(n, "DOWN")
            if n in DEAD
            else NodeSample(n, "UP", Usage(0.5, n * (n % 3 == 0), 9, 16, 0, 0))
            for n in NODES
        ]
        processes = [
            Process(node << 15 | index, 1, node, node, 0, "S", 0, 900, False, f"sleep {index}")
            for node in LIVING
            for index in range(8)
        ]
        while True:
            sample = Sample(110, 1, nodes, processes)
            on_output(wire.encode({"life": "one", "events": [], "sample": sample}))
            await asyncio.sleep(EVERY_S)

    async def follow_host(self, on_facts):
        hosts = {node: f"rack{(node - 1) // 10}" for node in NODES}
        troubles = dict.fromkeys(DEAD, "its host rack4 was lost: no answer for 15 s")
        on_facts(HostFacts(dict.fromkeys(LIVING, "ready"), troubles, [], hosts))

    async def control(self, verb, *arguments):
        raise NotImplementedError

# SPDX-License-Identifier: GPL-2.0-or-later
"""Three real switches: node 1 is near, nodes 2 and 3 behind one trunk, node 4 behind another."""

import asyncio
import contextlib
import os

from ssi.host.net.faults import Faults
from ssi.host.net.switch import PortKind, SwitchPort
from support.wires import BROADCAST, DEADLINE_S, GATEWAY, frame, mac, receive, switched


@contextlib.asynccontextmanager
async def star():
    async with contextlib.AsyncExitStack() as stack:
        main, wires = await stack.enter_async_context(switched(1))
        for trunk, nodes in enumerate([(2, 3), (4,)], 1):
            far, more = await stack.enter_async_context(switched(*nodes))
            there, back = os.pipe(), os.pipe()
            await main.attach_trunk(trunk, back[0], there[1])
            await far.attach_trunk(0, there[0], back[1])
            for fd in *there, *back:
                os.close(fd)
            for node in nodes:
                await main.route(node, trunk)
            main.followers.append(far.apply)
            wires |= more
        yield main, wires


def test_a_multicast_reaches_all_nodes_and_crosses_each_trunk_once():
    async def run():
        async with star() as (main, wires):
            wires[4].send(sent := frame(BROADCAST, mac(4)))
            assert [await receive(wires[node]) for node in (1, 2, 3)] == 3 * [sent]
            stats = await main.stats()
            assert [stats[SwitchPort(PortKind.TRUNK, one)].frames_out for one in (1, 2)] == [1, 0]

    asyncio.run(run())


def test_large_frames_pass_two_trunks_whole_and_in_order():
    async def run():
        async with star() as (_, wires):
            frames = [frame(mac(2), mac(4), os.urandom(32000)) for _ in range(60)]
            for one in frames:
                await asyncio.get_running_loop().sock_sendall(wires[4], one)
            assert [await receive(wires[2]) for _ in frames] == frames

    asyncio.run(run())


def test_a_partition_holds_on_a_far_host_but_not_for_the_supervisor():
    async def run():
        async with star() as (main, wires):
            await main.apply(Faults((frozenset({3}),)))
            for sender, witness in (1, 2), (2, 1):
                wires[sender].send(frame(BROADCAST, mac(sender)))
                await receive(wires[witness])
            await main.send(3, order := frame(mac(3), GATEWAY))
            assert await receive(wires[3]) == order

    asyncio.run(run())


def test_a_trunk_cannot_send_for_a_detached_node():
    async def run():
        async with star() as (main, wires), asyncio.timeout(DEADLINE_S):
            await main.detach(2)
            wires[2].send(frame(mac(1), mac(2)))
            while not (await main.stats())[SwitchPort(PortKind.TRUNK_IN, 1)].spoofed:
                pass
            wires[3].send(allowed := frame(mac(1), mac(3)))
            assert await receive(wires[1]) == allowed

    asyncio.run(run())

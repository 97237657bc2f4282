# SPDX-License-Identifier: GPL-2.0-or-later
"""Connects the cluster addresses to the host's network through uplinks and published ports."""

from __future__ import annotations

import asyncio
import functools
import logging
import socket
from collections.abc import Collection, Sequence

from ssi.common.addresses import is_cluster_address, is_ipv6
from ssi.common.errors import SsiError
from ssi.common.hostmessages import Director
from ssi.common.nodes import MAX_NODE
from ssi.host.cluster.supervisor.background import attempt
from ssi.host.net.published import TCP, Published
from ssi.host.net.switch import Switch
from ssi.host.net.uplink import Uplink, uplink_of_cluster, uplinked

logger = logging.getLogger(__name__)

AGAIN_S = 1.0
"""The delay before an uplink whose process has exited is restarted."""

LIST = "`ssi ls -v` lists the published ports"


class Publishing:
    """Runs an uplink for each of the cluster's addresses, and for each published port.

    An uplink's ports are fixed at its start, and its connections close when it exits.
    """

    def __init__(
        self,
        switch: Switch,
        initial: Sequence[str],
        group: asyncio.TaskGroup,
        *,
        has_uplinks: bool = True,
    ) -> None:
        """`initial` are the cluster's initial addresses, the targets of published ports."""
        self._has_uplinks = has_uplinks
        self._switch = switch
        self._initial = initial
        self._group = group
        self._changing = asyncio.Lock()
        # All three are keyed by the uplink's number.
        self._published: dict[int, Published] = {}
        self._addresses: dict[int, str] = {}
        self._tasks: dict[int, asyncio.Task[None]] = {}

    @property
    def ports(self) -> list[Published]:
        """The ports that are forwarded to the cluster's addresses."""
        return list(self._published.values())

    async def open(self, ports: Sequence[Published]) -> None:
        """Give the cluster's addresses uplinks, and publish `ports`."""
        await self.serve([])
        await self.add(ports)

    def direct(self, node: int, director: Director) -> None:
        """Make `node` the director for the cluster addresses that it lists."""
        addresses = [address for address in director.addresses if is_cluster_address(address)]
        logger.info("node%d is the director for %s", node, ", ".join(addresses))
        self._group.create_task(
            attempt("the change of director", lambda: self._switch.direct(node))
        )
        self._group.create_task(attempt("the change of addresses", lambda: self.serve(addresses)))

    async def serve(self, others: Collection[str]) -> None:
        """Give the addresses `others` uplinks, besides the initial addresses."""
        wanted = [*self._initial, *others] if self._has_uplinks else []
        async with self._changing:
            for number, address in [*self._addresses.items()]:
                if address not in wanted:
                    await self._end(number)
                    await self._switch.route_address(None, number)
                    del self._addresses[number]
            for address in wanted:
                if address not in self._addresses.values():
                    await self._add_uplink(address)

    async def add(self, ports: Sequence[Published]) -> None:
        """Forward `ports` to the cluster's address; on failure, forward none of them."""
        if ports and not self._has_uplinks:
            raise SsiError("a replay cannot publish ports, because it has no uplink")
        async with self._changing:
            added: list[int] = []
            try:
                for port in ports:
                    added.append(self._reserve(port))
                    await self._route(port, added[-1])
                    await self._run(added[-1], self._addresses[self._find_target(port)], [port])
            except BaseException:
                for number in added:
                    await self._close(number)
                raise

    async def remove(self, ports: Sequence[Published]) -> None:
        """Stop forwarding `ports`; their connections end."""
        async with self._changing:
            numbers = {str(port): number for number, port in self._published.items()}
            for port in ports:
                if str(port) not in numbers:
                    raise SsiError(
                        f"port {port} is not forwarded to the cluster address", hint=LIST
                    )
            for number in {numbers[str(port)] for port in ports}:
                await self._close(number)

    async def close(self) -> None:
        """Stop all uplinks permanently."""
        await self._changing.acquire()
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    def _reserve(self, port: Published) -> int:
        """Reserve an uplink for `port`, and return its number."""
        target = self._find_target(port)
        for other in self.ports:
            # The switch routes an answer by its source port.
            if (target, port.protocol, port.inner_port) == (
                self._find_target(other),
                other.protocol,
                other.inner_port,
            ):
                raise SsiError(
                    f"port {port.inner_port} of the cluster address is already published as "
                    f"{other}",
                    hint=LIST,
                )
        number = self._find_free()
        self._published[number] = port
        return number

    def _find_free(self) -> int:
        """Return the number of an unused uplink."""
        free = set(range(MAX_NODE + 1)) - self._published.keys() - self._addresses.keys()
        if not free:
            raise SsiError("no more ports can be published", hint=LIST)
        return min(free)

    async def _add_uplink(self, address: str) -> None:
        """Give an address an uplink."""
        try:
            number = self._find_free()
        except SsiError as error:
            logger.warning("%s has no access to the host's network: %s", address, error)
            return
        self._addresses[number] = address
        await self._switch.route_address(address, number)
        # Do not wait for the uplink: a cluster can also start without one.
        self._run(number, address, []).add_done_callback(functools.partial(_log_failure, address))

    def _find_target(self, port: Published) -> int:
        """Return the uplink of the target address of `port`: the first one of its IP version."""
        for number, address in self._addresses.items():
            if address in self._initial and is_ipv6(address) == is_ipv6(port.address):
                return number
        kind = "IPv6" if is_ipv6(port.address) else "IPv4"
        raise SsiError(
            f"port {port}: the cluster was started without an {kind} address",
            hint="give the cluster such an address with `ssi start --address`",
        )

    async def _route(self, port: Published, uplink: int) -> None:
        """Route answers from `port` through `uplink`; 0 means the uplink of their address."""
        protocol = socket.IPPROTO_TCP if port.protocol == TCP else socket.IPPROTO_UDP
        await self._switch.publish(protocol, port.inner_port, uplink, self._find_target(port))

    def _run(self, number: int, address: str, ports: Sequence[Published]) -> asyncio.Future[None]:
        """Start an uplink; the returned future reports success or the error."""
        ready: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._tasks[number] = self._group.create_task(
            self._run_uplink(uplink_of_cluster(address, number), ports, ready)
        )
        return ready

    async def _end(self, number: int) -> None:
        """Stop the uplink `number`."""
        if task := self._tasks.pop(number, None):
            task.cancel()
            await asyncio.wait({task})

    async def _close(self, number: int) -> None:
        await self._end(number)
        await self._route(self._published[number], 0)
        del self._published[number]

    async def _run_uplink(
        self, uplink: Uplink, ports: Sequence[Published], ready: asyncio.Future[None]
    ) -> None:
        """Run the uplink, and restart it if it exits; `ready` gets the first start's result."""
        name = f"port {ports[0]}" if ports else f"address {uplink.address}"
        while True:
            try:
                async with uplinked(self._switch, uplink, ports) as process:
                    if not ready.done():
                        ready.set_result(None)
                    await process.wait()
                logger.warning("%s: the uplink has exited, and is being restarted", name)
            except Exception as error:  # a failed uplink must not stop the cluster
                if not ready.done():
                    ready.set_exception(
                        error
                        if isinstance(error, SsiError)
                        else SsiError(f"the uplink cannot be started: {error}")
                    )
                    return
                logger.warning("%s: %s; trying again", name, error)
            await asyncio.sleep(AGAIN_S)


def _log_failure(address: str, ready: asyncio.Future[None]) -> None:
    if not ready.cancelled() and (error := ready.exception()):
        logger.warning("%s has no access to the host's network: %s", address, error)

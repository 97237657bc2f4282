# SPDX-License-Identifier: GPL-2.0-or-later
"""A model of ICS and of a move's connection, which delay everything and sometimes break."""

from __future__ import annotations

import asyncio
import collections
import contextlib
import types

from ssi.common import wire
from ssi.common.changes import Changes
from ssi.common.errors import NodeLost, SsiError, TimedOut
from ssi.node.cluster.ics.landing import CONNECT_S, Address


class Connection:
    """Something between two ssids, which breaks with either of them."""

    def __init__(self, caller, called):
        self.caller, self.called = caller, called
        self.changes, self.is_broken = Changes(), False
        caller.world.connections.append(self)

    def close(self):
        if not self.is_broken:
            self.is_broken = True
            self.caller.world.connections.remove(self)
            self.changes.notify()


class Call(Connection):
    """A request with its parts and its answer, as the caller's stream."""

    def __init__(self, caller, called, request):
        super().__init__(caller, called)
        self._parts = collections.defaultdict(collections.deque)
        self._outcome = None
        self._handling = called.spawn(self._handle(request))

    def close(self):
        if not self.is_broken and not self._handling.done():
            # The request may still be on its way.
            asyncio.get_running_loop().call_later(0.05, self._handling.cancel)
        super().close()

    def drop(self):
        """The called node has heard of the caller's death."""
        self._handling.cancel()

    async def _handle(self, request):
        called, world = self.called, self.called.world
        await called.pause()
        if not called.knows(self.caller):
            self.close()
            return
        call = types.SimpleNamespace(
            node=self.caller.node.number,
            payload=wire.decode(wire.encode(request)),
            send=lambda part: self._send(called, "back", part),
            receive=lambda kind: self._receive("forth", kind, lambda: False),
        )
        world.log(called.node, "gets from", call.node, request)
        called.ics.serving.append(self)
        try:
            outcome = await called.ics.handlers[request.KIND](call), None
        except SsiError as error:
            outcome = None, error
        finally:
            called.ics.serving.remove(self)
        await called.pause()
        if called is not self.caller and world.is_unlucky():
            self.close()
        if not self.is_broken:
            world.log(called.node, "answers", request.KIND, outcome)
            self._outcome = outcome
            self.changes.notify()

    async def _send(self, sender, way, part):
        await sender.pause()
        with sender.effect():
            if not self.is_broken:
                self._parts[way].append(wire.encode(part))
                self.changes.notify()

    async def _receive(self, way, kind, is_over):
        parts = self._parts[way]
        await self.changes.wait_for(lambda: parts or is_over())
        return wire.load(kind, wire.decode(parts.popleft())) if parts else None

    def _is_over(self):
        return self._outcome or self.is_broken

    async def send(self, part):
        await self._send(self.caller, "forth", part)

    async def receive(self, kind):
        return await self._receive("back", kind, self._is_over)

    async def answer(self, timeout_s=None):
        if not await self.changes.wait_within(timeout_s, self._is_over):
            raise TimedOut("no answer")
        self.caller.check()
        answer, error = self._outcome or (None, NodeLost("the connection has broken"))
        if error:
            raise error
        return answer


class Ics:
    """One ssid's ICS."""

    def __init__(self, ssid):
        self._ssid, self.handlers, self.serving = ssid, {}, []

    def serve(self, *entries):
        self.handlers.update(entries)

    async def _connect(self, number):
        ssid = self._ssid
        node = ssid.world.nodes[number]

        def is_there():
            return node.ssid and ssid.knows(node.ssid) and node.ssid.knows(ssid)

        await ssid.world.changes.wait_for(
            lambda: ssid.is_dead or number not in ssid.view.alive or is_there()
        )
        ssid.check()
        if not is_there():
            raise NodeLost(f"node{number} is not up")
        return node.ssid

    @contextlib.asynccontextmanager
    async def call(self, number, request):
        called = await self._connect(number)
        with self._ssid.effect():
            call = Call(self._ssid, called, request)
        with contextlib.closing(call):
            yield call

    async def ask(self, number, request, *, timeout_s=None):
        async with self.call(number, request) as call:
            return await call.answer(timeout_s)


class Transfer(Connection, contextlib.AbstractContextManager):
    """The connection for a move's images."""

    _images = None

    def __exit__(self, *_):
        self.close()

    def shutdown(self, _):
        self.close()

    def fileno(self):
        return self.caller.world.null.fileno()

    async def send(self, images):
        await self.caller.pause()
        if self.is_broken:
            raise BrokenPipeError
        self._images = images
        self.changes.notify()

    async def receive(self):
        await self.changes.wait_for(lambda: self._images or self.is_broken)
        await self.called.pause()
        if not self._images:
            raise ConnectionResetError
        return self._images


class Landing(contextlib.AbstractContextManager):
    """Waits for a Transfer."""

    def __init__(self, ssid):
        self._ssid, self._port = ssid, next(ssid.world.numbers)
        self._accepted = asyncio.get_running_loop().create_future()
        ssid.world.landings[self._port] = self

    def __exit__(self, *_):
        self._accepted.cancel()

    def describe(self):
        return Address(self._port, b"")

    async def accept(self):
        async with asyncio.timeout(CONNECT_S):
            return await self._accepted

    async def connect(self, caller):
        await caller.pause()
        if self._accepted.done() or self._ssid.is_dead:
            raise ConnectionRefusedError
        self._accepted.set_result(Transfer(caller, self._ssid))
        return self._accepted.result()

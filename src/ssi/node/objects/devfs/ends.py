# SPDX-License-Identifier: GPL-2.0-or-later
"""Foreign devices that local processes have open, through the porter of each device's node."""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import os

from ssi.node.base.caller import read_caller
from ssi.node.cluster.rpc import Rpc
from ssi.node.objects.devfs import streams
from ssi.node.objects.devfs.inodes import Inodes
from ssi.node.porter.frames import Flag, Frame, Kind, Operation, Type
from ssi.node.porter.opened import FarEnd, FarEnds
from ssi.node.porter.porter import Porter
from ssi.node.process.device import Wanted

FLAGS = os.O_ACCMODE | os.O_NONBLOCK | os.O_SYNC | os.O_DSYNC


@dataclasses.dataclass(slots=True, eq=False)
class End(FarEnd):
    """An open foreign device."""

    streams: bool


class Ends(FarEnds[End]):
    """The foreign devices that this node has open."""

    def __init__(self, inodes: Inodes, porter: Porter, rpc: Rpc) -> None:
        super().__init__(Kind.DEVICE, End, porter, rpc)
        self._inodes = inodes

    async def open(self, wanted: Wanted, place: int, flags: int) -> tuple[int, bool]:
        """Return a handle, and whether the device has no offsets; raises OSError."""
        if end := self._find_opened(wanted.number):
            return self._handle(end), end.streams
        # The kernel may still know the name of a device whose node is gone.
        lost = errno.ENOENT
        call = Frame(Type.CALL, Kind.DEVICE, Operation.OPEN, Flag.KEPT)
        if streams.is_stream(place):
            streams.check_opener(wanted.thread)
            lost = errno.EIO
            node, stream = streams.find_stream(place)
            call = dataclasses.replace(call, result=stream)
        else:
            node, path = self._inodes.find(place)
            caller = await asyncio.to_thread(read_caller, wanted.thread)
            data = caller.pack() + path.encode(errors="surrogateescape")
            call = dataclasses.replace(call, value=flags & FLAGS, data=data)
        home = self._porter.home(node)
        self._opening[wanted.number] = home.owner
        try:
            opened = await self._porter.ask(home.owner, call, wanted.number)
        finally:
            del self._opening[wanted.number]
        if opened.result < 0:
            error = -opened.result if self._rpc.is_alive(node) else lost
            raise OSError(error, os.strerror(error))
        end = self._add(wanted.number, home, opened.result, bool(opened.value))
        return self._handle(end), end.streams

    async def cancel(self, wanted: Wanted) -> None:
        """Cancel a pending open."""
        if owner := self._opening.get(wanted.number):
            self._porter.cancel_there(owner, Kind.DEVICE, wanted.number)

    async def close(self, handle: int) -> None:
        """Close the device after its last descriptor, and wait for the close."""
        if end := self._find(handle):
            await self._porter.close(end.home.owner, Kind.DEVICE, end.end)
            self._forget(end)

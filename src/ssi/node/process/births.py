# SPDX-License-Identifier: GPL-2.0-or-later
"""Births of bodies: a ghost has its command started here, as if it ran at home."""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import functools
import os
from collections.abc import Callable, Sequence

from ssi.common import frames, wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node.asking import Asking
from ssi.node.ics.answering import Call
from ssi.node.ics.ics import Ics
from ssi.node.launcher import LEADS, Program
from ssi.node.porter.program import close_all
from ssi.node.process import flocks
from ssi.node.process.bodies import Bodies
from ssi.node.process.body import Body
from ssi.node.process.caller import MAX_PID, MAX_UID
from ssi.node.process.descriptors import Descriptor, open_on_root
from ssi.node.process.device import Device
from ssi.node.process.standins import StandIns
from ssi.node.runner import receive_request


class Births:
    """Starts bodies, each with the descriptors of its ghost."""

    def __init__(
        self, asking: Asking, bodies: Bodies, stand_ins: StandIns, device: Device, ics: Ics
    ) -> None:
        self._asking = asking
        self._bodies = bodies
        self._stand_ins = stand_ins
        self._device = device
        ics.serve("body-start", self._answer_start)

    async def _answer_start(self, call: Call) -> Message:
        request = await receive_request(call)
        await self._bodies.ready.wait()
        key = wire.get_text(call.body, "id")
        if len(key) > 32 or not key.isalnum():
            raise ProtocolError(f"a body called {key!r:.60}")
        if self._bodies.find_by_ghost(key) and key not in self._bodies.starting:
            return {"error": 0, "what": ""}
        if key not in self._bodies.starting:
            self._asking.check_stays()
            # A separate task: the caller's ssid may be killed, and the next ssid asks again.
            self._bodies.starting[key] = task = asyncio.create_task(
                self._start(call.node, key, call.body, request)
            )
            task.add_done_callback(lambda _: self._bodies.starting.pop(key))
        return await asyncio.shield(self._bodies.starting[key])

    async def _start(self, home: int, key: str, wishes: Message, request: frames.Call) -> Message:
        tty, pinned = wire.get_int(wishes, "tty", 0, 2**32), wire.get_flag(wishes, "pinned")
        descriptors = [
            wire.load(Descriptor, one) for one in wire.get_objects(wishes, "descriptors")
        ]
        program, parent, session = _load_program(wishes, request)
        body = self._bodies.add(key, home, tty, pinned=pinned)
        body.devices = load_devices(wishes)
        fds: dict[int, int] = {}
        try:
            above = await self._bodies.place(body, [parent], session, program.group)
            if above is None:
                program = dataclasses.replace(program, session=True, group=LEADS)
                self._bodies.save(body)
            await self._open_all(body, descriptors, fds)
            await self._bodies.run_program(body, program, above, fds)
        except OSError as error:
            await self._bodies.drop(body)
            return {"error": error.errno or errno.EIO, "what": str(error.filename or "")}
        except BaseException:
            await self._bodies.drop(body)
            raise
        finally:
            if any(one.inode for one in descriptors):
                # By a thread: the root may stand still until this daemon has had a node fenced.
                await asyncio.to_thread(close_all, set(fds.values()))
            else:
                close_all(set(fds.values()))
        self._bodies.begin(body)
        return {"error": 0, "what": ""}

    async def _open_all(
        self, body: Body, descriptors: Sequence[Descriptor], fds: dict[int, int]
    ) -> None:
        """Put a descriptor of this daemon into `fds` for each number that the body is to have."""
        # Use the body's mounts: CRIU cannot move a process that has a file of other mounts.
        sees = self._stand_ins.parent_of(None, body.devices).pid
        firsts = [one for one in descriptors if one.same_as < 0]
        openers = [
            functools.partial(open_on_root, one, sees) if one.path else self._use_ghost(body, one)
            for one in firsts
        ]
        opened = await asyncio.to_thread(_open_each, openers)
        fds.update(zip((one.fd for one in firsts), opened, strict=True))
        for one in descriptors:
            if one.same_as >= 0:
                fds[one.fd] = fds[one.same_as]
                body.twins.setdefault(one.same_as, []).append(one.fd)
            elif one.position:
                # The ghost locks the file, for all processes that have it open there.
                locker = await asyncio.to_thread(self._use_ghost(body, one))
                try:
                    flocks.lock_by(fds[one.fd], locker)
                finally:
                    os.close(locker)

    def _use_ghost(self, body: Body, one: Descriptor) -> Callable[[], int]:
        """Return a function that opens the remote device for one of the ghost's descriptors."""
        flags = one.flags & (os.O_ACCMODE | os.O_NONBLOCK)
        # Count first: the kernel may report the close before the open has returned.
        body.handles[one.fd] = body.handles.get(one.fd, 0) + 1
        return functools.partial(
            self._device.open_here, self._bodies.handle_of(body, one.fd), flags
        )


def _open_each(openers: Sequence[Callable[[], int]]) -> list[int]:
    """Return the descriptors that `openers` open; close them all if an opener fails."""
    opened: list[int] = []
    try:
        opened.extend(opener() for opener in openers)
    except BaseException:
        close_all(opened)
        raise
    return opened


def load_devices(wishes: Message) -> int:
    """Return the node whose /dev a body is to have; raises ProtocolError."""
    return wire.get_int(wishes, "devices", 1, MAX_NODE)


def _load_program(wishes: Message, request: frames.Call) -> tuple[Program, int, int]:
    """Return the program to start, the parent's PID and the session's ID."""
    parent, session = (wire.get_int(wishes, key, 0, MAX_PID) for key in ("parent", "session"))
    pid, group = (wire.get_int(wishes, key, 1, MAX_PID) for key in ("pid", "group"))
    uids, gids = (wire.get_ints(wishes, key, 0, MAX_UID) for key in ("uids", "gids"))
    limits = wire.get_ints(wishes, "limits", -1, 2**64 - 1)
    if len(uids) < 2 or len(gids) < 2 or len(limits) % 2:
        raise ProtocolError("a process has two users, two groups, and limits in pairs")
    blocked, ignored = (wire.get_int(wishes, key, 0, 2**64 - 1) for key in ("blocked", "ignored"))
    program = Program(
        request.argv, request.environment, request.cwd, uids[0], gids[0],
        wire.get_ints(wishes, "groups", 0, MAX_UID), request.umask,
        nice=wire.get_int(wishes, "nice", -20, 19), pid=pid, effective=(uids[1], gids[1]),
        session=session == pid, group=LEADS if group == pid else group, blocked=blocked,
        ignored=ignored, limits=list(zip(limits[::2], limits[1::2], strict=True)),
        no_new_privileges=wire.get_flag(wishes, "no_new_privileges"),
        death_signal=wire.get_int(wishes, "death_signal", 0, 64),
        named=wire.get_flag(wishes, "named"),
    )  # fmt: skip
    return program, parent, parent if session == pid else session

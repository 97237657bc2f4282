# SPDX-License-Identifier: GPL-2.0-or-later
"""Decides which descriptors of a migrating process stay on the source node.

These stay with the ghost or intermediate ghost, and the process uses them from the target.
"""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
import errno
import os
import select
import signal
import stat
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message
from ssi.node.base import features
from ssi.node.base.surviving import surviving
from ssi.node.ioproxy.frames import ObjectKind
from ssi.node.ioproxy.opened import kind_of
from ssi.node.migration.criu import rewrite
from ssi.node.migration.criu.barrier import LONGEST_ANSWER, make_ghost
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.criu.rewrite import FileType
from ssi.node.migration.files import kernelfiles
from ssi.node.migration.files.locks import list_locks
from ssi.node.migration.move.spec import RemoteFile
from ssi.node.migration.tree import syslog
from ssi.node.objects.relay.relays import Relays
from ssi.node.objects.relay.saved import SavedSocket, pass_descriptors, path_of
from ssi.node.objects.unix.peers import ask_unix
from ssi.node.process.files import flocks, positions
from ssi.node.process.files.descriptors import describe_one, flags_of, is_same, list_open
from ssi.node.process.files.device import PATH, Device, duplicated, duplicated_socket
from ssi.node.process.files.pipes import read_pipe
from ssi.node.process.files.processset import ProcessSet
from ssi.node.process.lifecycle.body import Body, BodyPhase
from ssi.node.process.lifecycle.table import Cell
from ssi.node.process.local.jobcontrol import list_people
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.table.bodies import FD_MASK
from ssi.node.process.table.location import Locator

STAYS = frozenset({FileType.FIFO, FileType.EXTERNAL})
"""Files of these types stay with the ghost, where the process was started."""
STAYS_SHARED = frozenset({FileType.PIPE, FileType.UNIX, FileType.REGULAR})
"""Pipes and sockets stay if another process has the pipe or the socket's peer open.

A GFS2 file with a shared offset is instead reopened on the target, and shares the offset there.
"""


@dataclasses.dataclass(slots=True)
class Sorted:
    """The classified descriptors of one leaving process."""

    kept: list[int] = dataclasses.field(default_factory=list)
    """The descriptors that stay with the local ghost or intermediate ghost."""
    halves: list[int] = dataclasses.field(default_factory=list)
    """The kept descriptors that are sockets."""
    files: list[RemoteFile] = dataclasses.field(default_factory=list)
    """The files that the plugin is to open on the target."""
    owners: dict[str, Cell[Body]] = dataclasses.field(default_factory=dict)
    """The remote intermediate ghosts whose descriptors the process uses, by their IDs."""


@dataclasses.dataclass(slots=True)
class Sorting:
    """The state that a migration's processes share while their descriptors are classified."""

    processes: ProcessSet
    directory: Path
    bodies: Collection[Cell[Body]]
    entries: set[int] = dataclasses.field(default_factory=set)
    """The file entries that the plugin is to open. Each belongs to the first member that has it."""


class Files:
    """Classifies the descriptors of processes that leave this node."""

    def __init__(self, locator: Locator, device: Device, relays: Relays) -> None:
        self._locator = locator
        self._device = device
        self._relays = relays

    async def sort(
        self, pid: int, move: Sorting, local_ghost: str, shared: Collection[int]
    ) -> Sorted:
        """Classify the descriptors of a process, except those that an earlier member has too.

        The ghost with the ID `local_ghost` gets the descriptors that stay; `shared` is the result
        of `find_shared`. Raises CannotMove.
        """
        found, entries, directory = Sorted(), move.entries, move.directory
        files = rewrite.list_files(directory, pid)
        halves = {fd for fd in shared if files[fd][1] == FileType.UNIX}
        for fd, (entry, kind) in files.items():
            if entry in entries or not (kind in STAYS or (kind in STAYS_SHARED and fd in shared)):
                continue
            entries.add(entry)
            flags, differs = flags_of(pid, fd), Message()
            if kind == FileType.REGULAR:
                differs = await self._describe_file(pid, move, fd, found)
            elif kind == FileType.EXTERNAL:
                differs = await self._describe_handle(pid, move, fd, found)
            elif fd in halves:
                image = path_of(directory, entry)
                differs = await self._describe_half(pid, move, fd, found, image)
            pipe = read_pipe(pid, fd, await asyncio.to_thread(os.stat, f"/proc/{pid}/fd/{fd}"))
            file = RemoteFile(
                entry, self._locator.node, local_ghost, fd, flags, relay=fd in halves, pipe=pipe
            )
            file = dataclasses.replace(file, **differs)
            if file.ghost == local_ghost and not file.process:
                found.kept.append(fd)
                found.halves += [fd] if fd in halves else []
            found.files.append(file)
        _check_kept(found.kept)
        return found

    async def _describe_file(self, pid: int, move: Sorting, fd: int, found: Sorted) -> Message:
        """Return RemoteFile's fields for a shared file, with the ghost that does its flock()."""
        one = await asyncio.to_thread(describe_one, pid, fd, flags_of(pid, fd))
        if not one.position:
            return {"ghost": "", "opened": one} if one.path else {}
        owner = Message()
        if handle := flocks.find_locker(pid, fd):
            owner = self._find_owner(handle, move, found)
        elif not await asyncio.to_thread(_has_sharer, pid, fd, move.processes):
            owner = {"ghost": ""}
        if not owner and any(lock.fd == fd for lock in list_locks(pid)):
            reason = f"the process holds a lock on {one.path}, which other processes also have open"
            raise CannotMove(reason, hint=Remedy.MOVE_TREE, number=errno.EBUSY)
        return {**owner, "opened": one}

    async def _describe_handle(self, pid: int, move: Sorting, fd: int, found: Sorted) -> Message:
        """Return RemoteFile's fields that identify the object behind a device's descriptor."""
        try:
            handle = await self._device.find_handle(pid, fd)
        except OSError as error:
            # For example, a terminal.
            if error.errno == errno.ENXIO:
                return {}
            reason = f"descriptor {fd} is a device of node{self._locator.node}"
            raise CannotMove(reason) from error
        if kind_of(handle) == ObjectKind.PROCESS:
            return {"process": handle}
        return self._find_owner(handle, move, found)

    async def _describe_half(
        self, pid: int, move: Sorting, fd: int, found: Sorted, path: Path
    ) -> Message:
        """Return where the original socket is, and write the socket's state to `path`."""
        with duplicated_socket(pid, fd) as end:
            inode = os.fstat(end.fileno()).st_ino
            halves = ask_unix(inode).halves
            relay = self._relays.find(inode)
            owner = self._find_owner(relay.handle, move, found) if relay and relay.handle else {}
            try:
                if relay and owner:
                    await self._relays.freeze(relay, path, end, halves)
                else:
                    SavedSocket.of(end, halves).write(path)
            except OSError as error:
                raise CannotMove(f"descriptor {fd} cannot be migrated: {error.strerror}") from error
        return owner

    def _find_owner(self, handle: int, move: Sorting, found: Sorted) -> Message:
        """Return the owner of a handle's object; nothing if the descriptor stays here."""
        try:
            owner, theirs = self._locator.bodies.of(handle)
        except OSError:
            # The handle has no ghost, and will have none on the target.
            return {"fd": handle & FD_MASK, "node": 0, "ghost": ""}
        if owner.now.phase is BodyPhase.LINK:
            found.owners[owner.now.id] = owner
        elif owner not in move.bodies:
            # The handle belongs to another body, such as a parent that forked the process here.
            return {}
        return {"fd": theirs, "node": owner.now.home, "ghost": owner.now.id}

    async def list_left(self, pids: Collection[int], owner: Cell[Body]) -> list[int]:
        """Return the descriptors of `owner` that local processes other than `pids` have open."""
        if len(pids) > 1 and not owner.now.is_used:
            return []
        found = set()
        others = set(list_people()) - self._locator.hidden - set(pids)
        for other, fd, shown in await asyncio.to_thread(_list_remote, others):
            # The descriptor is closed, of another device (ENXIO), or has no ghost (EIO).
            with surviving(
                "find a handle", errno.ENOENT, errno.ESRCH, errno.EBADF, errno.ENXIO, errno.EIO
            ):
                handle = shown or await self._device.find_handle(other, fd)
                if kind_of(handle) == ObjectKind.FILE:
                    body, theirs = self._locator.bodies.of(handle)
                    found |= {theirs} if body is owner else set()
        return sorted(found | self._relays.list_used(owner))


def _fits(kept: Collection[int]) -> bool:
    return len(make_ghost(MAX_NODE, kept, range(signal.NSIG)).pack()) <= LONGEST_ANSWER


def _check_kept(kept: Collection[int]) -> None:
    if not _fits(kept):
        reason = (
            "the process has too many descriptors that would have to stay on its current node: "
            f"{len(kept)}"
        )
        raise CannotMove(reason, number=errno.EBUSY)


def check_staying(processes: ProcessSet) -> None:
    """Raise CannotMove if `Files.sort` would keep too many descriptors here; raises OSError."""
    seen: set[tuple[str, int]] = set()
    for pid, opened in processes.opened.items():
        if _fits([fd for fd, _ in opened]):
            continue
        shared, kept = find_shared(pid, processes), []
        for fd, name in opened:
            is_fifo = name.startswith("/") and Path(f"/proc/{pid}/fd/{fd}").is_fifo()
            # Duplicates of a descriptor stay once.
            if (fd in shared or is_fifo) and (end := (name, flags_of(pid, fd))) not in seen:
                seen.add(end)
                kept.append(fd)
        _check_kept(kept)


def refuse_descriptors(pid: int, halves: Collection[int]) -> None:
    """Make the passing of descriptors fail on these sockets of a ghost."""
    for fd in halves:
        # The ghost has exited or closed the socket, or the kernel lacks SO_PASSRIGHTS.
        with (
            surviving("clear SO_PASSRIGHTS", errno.ESRCH, errno.EBADF, errno.ENOPROTOOPT),
            duplicated_socket(pid, fd) as end,
        ):
            pass_descriptors(end.fileno(), passes=False)


def _list_remote(pids: Collection[int]) -> list[tuple[int, int, int]]:
    """Return the processes' descriptors that use the remote device, each with its handle.

    An unpatched kernel does not show the handle, which is then 0.
    """
    found = []
    for pid in pids:
        for fd, name in list_open(pid):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                handle = flocks.find_locker(pid, fd) if name.startswith("/") else 0
                if handle or name == PATH:
                    found.append((pid, fd, handle))
    return found


def _has_sharer(pid: int, fd: int, processes: ProcessSet) -> bool:
    return any(is_same(pid, fd, *other) for other in processes.find_sharers(pid, [fd])[fd])


def find_shared(pid: int, processes: ProcessSet) -> set[int]:
    """Return the descriptors of a frozen process whose state outsiders can change.

    These are shared pipes, sockets whose peer an outsider has, and files with a shared offset.
    """
    pipes: dict[str, list[int]] = {}
    inodes: dict[int, int] = {}
    files = []
    for fd, name in processes.opened[pid]:
        status = Path(f"/proc/{pid}/fd/{fd}").stat()
        if name.startswith("pipe:"):
            pipes.setdefault(name, []).append(fd)
        elif name.startswith("socket:") and not syslog.is_client(status.st_ino, processes):
            inodes[fd] = status.st_ino
        elif stat.S_ISREG(status.st_mode):
            files.append(fd)
    sharers = processes.find_sharers(pid, [*files, *(fds[0] for fds in pipes.values())])
    found = set(_find_halves(inodes, processes.sockets))
    for name, fds in pipes.items():
        if sharers[fds[0]] or _has_foreign_end(processes.holders[name]):
            found.update(fds)
    for fd in files:
        if any(is_same(pid, fd, *other) for other in sharers[fd]) or positions.find_of(pid, fd):
            found.add(fd)
    return found


def find_changes(pid: int) -> list[str]:
    """Return the descriptors of a process that would behave differently after a migration."""
    found: dict[int, str] = {}
    with contextlib.suppress(OSError):  # the migration itself refuses an exited process
        if not features.PIPES:
            found = dict.fromkeys(
                find_shared(pid, ProcessSet(pid)),
                "shared with another process, and this kernel lacks the feature 'pipes'",
            )
        opened = list_open(pid)
        inodes = {fd: int(name[8:-1]) for fd, name in opened if name.startswith("socket:[")}
        found |= dict.fromkeys(
            _find_halves(inodes, set(inodes.values())),
            "a socket that could no longer pass descriptors after a migration",
        )
        found |= {fd: f"its node's {name}" for fd, name in opened if kernelfiles.parse(name)}
    return [f"descriptor {fd} is {what}" for fd, what in sorted(found.items())]


def _has_foreign_end(ends: Sequence[tuple[int, int]]) -> bool:
    """Return whether a pipe has an open end that is not among these descriptors.

    The kernel also counts an end that no process shows, such as one in transit in a socket.
    """
    modes = {flags_of(pid, fd) & os.O_ACCMODE for pid, fd in ends}
    if modes not in ({os.O_RDONLY}, {os.O_WRONLY}):
        return False
    with duplicated(*ends[0]) as mine:
        closed = select.poll()
        closed.register(mine, select.POLLHUP | select.POLLERR)
        return not closed.poll(0)


def _find_halves(inodes: dict[int, int], own: Collection[int]) -> Iterator[int]:
    """Yield the descriptors of sockets whose other end another process has."""
    return (fd for fd, inode in inodes.items() if ask_unix(inode).is_half(own))

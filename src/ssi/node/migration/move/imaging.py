# SPDX-License-Identifier: GPL-2.0-or-later
"""The migration code's interface to CRIU and its images, as one object that tests replace."""

from __future__ import annotations

import contextlib
import errno
import functools
import logging
import os
import socket
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from ssi.node.base import processes
from ssi.node.base.surviving import surviving
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.ics import landing
from ssi.node.migration.criu import cpu, criu, rewrite, unsaved, watched
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.criu.criu import TransferMode
from ssi.node.migration.criu.images import CriuImage, Fields
from ssi.node.migration.criu.watched import Watched
from ssi.node.migration.files import kernelfiles, locks, unlinked
from ssi.node.migration.memory import capacity, demand, pagers, transfer
from ssi.node.migration.move import descriptors, limits
from ssi.node.migration.move.messages import Arrive
from ssi.node.migration.obstacles import obstacles, threads, unsupported
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.userland.rootfs import ROOT_FS

logger = logging.getLogger(__name__)

_TASK, _STATE, _STOPPED = 3, 1, 3
"""Two fields of CRIU's images/core.proto, and the state of a stopped process."""


class Criu:
    """The real calls to CRIU and on its images. This class has no state and makes no decisions."""

    departures = Path("/run/ssi/departures")
    arrivals = capacity.DIRECTORY

    # -- the process that is to migrate ------------------------------------------------------------

    check_right = staticmethod(obstacles.check_right)
    find_lost = staticmethod(obstacles.find_lost)
    has_lost_first = staticmethod(threads.has_lost_first)
    look_at = staticmethod(ProcessSet)
    find_shared = staticmethod(descriptors.find_shared)
    find_half_read = staticmethod(kernelfiles.find_half_read)
    list_locks = staticmethod(locks.list_locks)
    offer_locks = staticmethod(locks.offer_locks)
    choose_mode = staticmethod(pagers.choose_mode)
    count_own = staticmethod(pagers.count_own)
    find_fate = staticmethod(watched.find_fate)
    sync_root = staticmethod(ROOT_FS.hand_on_all)

    async def measure(self, pids: Sequence[int]) -> demand.Demand:
        """Return the memory that processes need on another node."""
        if not pids[1:]:
            return demand.measure(pids)  # reads only the status, which never waits
        return await by_own_thread(lambda: demand.measure(pids))

    def has_events(self, pid: int, watches: Collection[int]) -> bool:
        """Return whether a frozen process has unread inotify events, which CRIU does not save."""
        # The process may have been killed.
        with surviving("look for inotify events", errno.ENOENT, errno.ESRCH, errno.EBADF):
            return any(unsupported.has_unread(pid, fd) for fd in watches)
        return False

    def read_nices(self, pid: int) -> dict[int, int]:
        """Return the nice value of each thread; raises OSError."""
        found = map(int, os.listdir(f"/proc/{pid}/task"))
        return {thread: os.getpriority(os.PRIO_PROCESS, thread) for thread in found}

    def return_nices(self, nices: Mapping[int, int]) -> None:
        """Restore the threads' own nice values, in case CRIU was killed before it did so."""
        for thread, nice in nices.items():
            with contextlib.suppress(ProcessLookupError):
                if os.getpriority(os.PRIO_PROCESS, thread) == processes.URGENT:
                    os.setpriority(os.PRIO_PROCESS, thread, nice)

    # -- CRIU's processes --------------------------------------------------------------------------

    learn_kernel = staticmethod(criu.learn_kernel)
    watch = staticmethod(Watched)
    watch_again = staticmethod(Watched.find)
    is_returning = staticmethod(watched.is_returning)
    spent = staticmethod(watched.spent)
    reap = staticmethod(processes.reap)
    end_takers = staticmethod(locks.end_takers)

    def start_dump(
        self, move: str, pid: int, scope: Scope, directory: Path, mode: TransferMode
    ) -> Watched:
        """Start `criu dump`, which is to be reaped."""
        return Watched(criu.dump(move, pid, scope, directory, mode))

    # -- the images --------------------------------------------------------------------------------

    make_directory = staticmethod(capacity.make)
    remove_directory = staticmethod(capacity.remove)
    list_pending = staticmethod(rewrite.list_pending)
    list_threads = staticmethod(rewrite.list_threads)
    find_highest = staticmethod(rewrite.find_highest)
    continue_clocks = staticmethod(rewrite.continue_clocks)
    restore_unsaved = staticmethod(unsaved.restore)
    take_place = staticmethod(rewrite.take_place)
    add_child_signal = staticmethod(rewrite.add_child_signal)
    lifting_signal_limit = staticmethod(rewrite.lifting_signal_limit)

    def prepare_images(
        self, pids: Sequence[int], directory: Path, mode: TransferMode, external: Collection[int]
    ) -> ClockReadings:
        """Rewrite the images of frozen processes for another node; return the processes' clocks.

        The plugin is to open the file entries `external`. The call may block on the root file
        system.
        """
        unlinked.keep_mapped(directory, external)
        rewrite.make_external(directory, external)
        clocks = rewrite.free_processes(pids, directory)
        if mode == TransferMode.LATER:
            pagers.add_following(directory, pids[0])
        unlinked.find_names(pids, directory)
        unlinked.add_inodes(pids, directory)
        kernelfiles.mark_in_images(pids, directory)
        return clocks

    def list_watches(self, pid: int, directory: Path) -> list[int]:
        """Return a process's descriptors of inotify."""
        files = rewrite.list_files(directory, pid)
        return [fd for fd, (_, kind) in files.items() if kind == rewrite.FileType.INOTIFY]

    def was_stopped(self, pid: int, directory: Path) -> bool:
        """Return whether CRIU has found the process stopped, and so will leave it stopped."""
        (core,) = CriuImage(directory / f"core-{pid}.img").entries
        return Fields(core.text(_TASK)).number(_STATE) == _STOPPED

    # -- the transfer to the target ----------------------------------------------------------------

    list_instructions = staticmethod(cpu.list_instructions)
    check_instructions = staticmethod(cpu.check_instructions)
    check_capacity = staticmethod(capacity.check)
    check_threads = staticmethod(limits.check_threads)
    check_room = staticmethod(limits.check_room)
    listen = staticmethod(landing.Landing)
    connect = staticmethod(landing.connect)

    async def send_images(self, connection: socket.socket, directory: Path) -> None:
        """Send the images; raises OSError."""
        await transfer.alone(connection, transfer.send_images, directory)

    async def receive_images(
        self, connection: socket.socket, directory: Path, request: Arrive
    ) -> None:
        """Receive the images, and the pages that do not follow; raises OSError, ProtocolError."""
        if request.mode == TransferMode.LATER:
            await transfer.alone(connection, transfer.receive_images, directory)
            return
        apart = request.mode == TransferMode.AT_ONCE
        parents = dict(request.demand.parents)
        receive = functools.partial(
            transfer.receive_all, expected=request.own, apart=apart, parents=parents
        )
        came = await transfer.alone(connection, receive, directory)
        logger.info(
            "migration %s: %d pages in %.4f s, the first after %.4f s",
            directory.name,
            came.pages,
            came.seconds,
            came.read,
        )

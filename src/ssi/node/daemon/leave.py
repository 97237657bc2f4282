# SPDX-License-Identifier: GPL-2.0-or-later
"""The orderly departure of one node: the reverse of `boot`.

The node terminates users' processes, unmounts the root file system, stops the DLM, and leaves the
ring.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import time

from ssi.common.errors import SsiError
from ssi.common.hostmessages import Going, PhaseReached, RootClean, Trouble
from ssi.node.base.controlchannel import ControlChannel
from ssi.node.base.processes import find_process, find_processes, kill, list_userland
from ssi.node.base.smallfiles import read_record
from ssi.node.base.waiting import wait_until
from ssi.node.cluster import dlm
from ssi.node.ioproxy import program
from ssi.node.objects.ipc import device as segments
from ssi.node.process.calls.listener import Listener
from ssi.node.userland import root
from ssi.node.userland.ending import end_userland, kill_users, list_users

logger = logging.getLogger(__name__)

STEP_S = 5.0
UNMOUNT_S = 20.0
"""A busy node needs seconds to write its data and to give back its locks."""
UNMOUNT_EACH_S = 2.0
AGAIN_S = 0.5

PAGES = "ssi-pages"
"""The name of the memory holder, which keeps a migrated process's memory until all pages are
fetched (native/criu/pagesource.c).
"""
PAGES_S = 8.0
"""Within the host's deadline. A process that has not fetched its memory by then dies."""


def _kill_io_proxy() -> bool:
    """Kill the I/O proxy and its children, because they run from the root file system."""
    # The I/O proxy comes first, so that no caller gets a semaphore that a killed child releases.
    pids = [pid for name in program.PROCESS_NAMES for pid in find_processes(name)]
    for pid in pids:
        kill(pid)
    return bool(pids)


def _has_pages() -> bool:
    """Return whether this node has memory that migrated processes still need."""
    for pid in list_userland():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if read_record(f"/proc/{pid}/comm") == f"{PAGES}\n":
                return True
    return False


async def _end_writing() -> bool:
    """Make the root file system read-only; False if some writer does not exit."""
    for _ in range(round(STEP_S / AGAIN_S)):
        kill_users()
        try:
            await root.make_read_only()
        except SsiError as error:
            logger.info("%s", error)
            await asyncio.sleep(AGAIN_S)
        else:
            return True
    return False


async def _give_up_root(timeout_s: float) -> bool:
    """Unmount the root file system, whose last users may still be exiting; False on timeout."""
    until_s = time.monotonic() + timeout_s
    while True:
        failure = ""
        kill_users()
        try:
            await root.leave_root()
        except SsiError as error:
            failure = str(error)
        if await root.wait_unmounted(timeout_s=AGAIN_S):
            return await wait_until(lambda: not dlm.has_lockspace(), timeout_s=timeout_s)
        if time.monotonic() > until_s:
            logger.warning("%s; processes left: %s", failure or "still mounted", list_users())
            return False


async def leave(
    host: ControlChannel, how: str, disk: root.Disk, listener: Listener, *, together: int = 0
) -> bool:
    """Leave the cluster in an orderly way; return whether that worked.

    The host has a deadline of its own. `how` is the whole cluster's action (state.init.How): for a
    reboot, the host switches the virtual nodes on again when all have left. `together` counts the
    nodes of a large cluster that the host switches off at the same time, because each single
    departure would cost a new ring, and each unmount a recovery of the locks.
    """
    host.send(Going(how))
    host.send(PhaseReached("leaving"))
    await wait_until(lambda: not _has_pages(), timeout_s=PAGES_S)
    await end_userland()
    await wait_until(lambda: not _kill_io_proxy(), timeout_s=STEP_S)
    listener.end_calls()  # a killed process may wait for the I/O proxy's answer
    segments.remove_all()
    unmount_s = UNMOUNT_S + UNMOUNT_EACH_S * together
    if together and not disk.must_close and await _end_writing():
        host.send(RootClean())
        await asyncio.sleep(unmount_s)
    if not await _give_up_root(unmount_s):
        # Leaving the ring with a lockspace would have us fenced; the host's deadline decides.
        host.send(Trouble("the root file system is still in use"))
        return False
    await disk.close()
    if together:
        host.send(RootClean())
        await asyncio.sleep(unmount_s)
    if pid := find_process("dlm_controld"):
        kill(pid, signal.SIGTERM)
        await wait_until(lambda: not find_process("dlm_controld"), timeout_s=STEP_S)
    if find_process("corosync"):
        # The node leaves even if corosync has ended meanwhile, or refuses.
        with contextlib.suppress(SsiError):
            await root.run("corosync-cfgtool", "-H")
        await wait_until(lambda: not find_process("corosync"), timeout_s=STEP_S)
    host.send(PhaseReached("left"))
    return True

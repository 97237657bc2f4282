# SPDX-License-Identifier: GPL-2.0-or-later
"""Boots a node, and reports each phase on the control channel.

The node joins the ring, waits for its admission, starts the DLM, mounts the root file system, and
sets up the user environment.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.hostmessages import (
    AddJournals,
    Admit,
    Held,
    Hold,
    JournalsAdded,
    NeedJournal,
    PhaseName,
    PhaseReached,
    TokenTime,
    Trouble,
    Vote,
)
from ssi.node.base import firewall
from ssi.node.base.controlchannel import ControlChannel
from ssi.node.base.health import STARTS
from ssi.node.base.pids import claim_range, maintain_range
from ssi.node.base.settings import MIRROR, Settings
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster import corosync, dlm
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.members import Members
from ssi.node.objects.ipc.homes import claim_range as claim_identifiers
from ssi.node.services.testbed.devices import add_swap, equip
from ssi.node.userland import root
from ssi.node.userland.journals import add_journals, learn_journals
from ssi.node.userland.launcher import check_version
from ssi.node.userland.logs import kernellog

logger = logging.getLogger(__name__)

COROSYNC_S = 60.0
DLM_S, DLM_TOKENS = 40.0, 10


class Boot:
    """Runs the phases of the boot. A restarted ssid passes through those that are done."""

    def __init__(
        self,
        settings: Settings,
        host: ControlChannel,
        members: Members,
        cluster: Cluster,
        disk: root.Disk,
        group: asyncio.TaskGroup,
        *,
        restarted: bool,
    ) -> None:
        self._disk = disk
        self._group = group
        self._cluster = cluster
        self._settings = settings
        self._host = host
        self._members = members
        self._admitted = asyncio.Event()
        host.on(Admit, lambda _: self._admitted.set())
        self._journal_made = asyncio.Event()
        host.on(Vote, lambda _: members.claim_vote(first=not restarted))
        self._released = asyncio.Event()
        self._released.set()
        host.on(Hold, lambda hold: self._released.clear() if hold.holds else self._released.set())
        host.on(AddJournals, self._on_journals)
        self._token_turn = asyncio.Lock()
        host.on(TokenTime, self._on_token)

    def _on_token(self, order: TokenTime) -> None:
        if order.ms != self._settings.token_ms:
            self._group.create_task(self._set_token(order.ms))

    async def _set_token(self, token_ms: int) -> None:
        async with self._token_turn:
            await self._cluster.changes.wait_for(lambda: self._members.view is not None)
            try:
                for key, value in corosync.list_times(token_ms).items():
                    await root.run("corosync-cmapctl", "-s", f"totem.{key}", "u32", str(value))
            except SsiError as error:
                logger.warning("cannot change the token timeout: %s", error)

    def _report(self, phase: PhaseName) -> None:
        uptime = float(Path("/proc/uptime").read_text().split()[0])
        logger.info("phase %s after %.2f s", phase, uptime)
        self._host.send(PhaseReached(phase, uptime))

    async def run(self, open_userland: Callable[[], Awaitable[None]]) -> bool:
        """Boot until users may log in; on failure, report the reason to the host and return False.

        `open_userland` starts the services that users' programs need, before any program runs.
        """
        try:
            await self._join()
            await self._open(open_userland)
        except SsiError as error:
            logger.exception("boot")
            self._host.send(Trouble(str(error)))
            return False
        STARTS.unlink(missing_ok=True)
        return True

    async def _join(self) -> None:
        self._report("init")
        await self._members.connect(timeout_s=COROSYNC_S)
        await self._cluster.join()
        self._report("ring")
        coming = self._group.create_task(self._cluster.come())
        if root.is_mounted():
            self._members.claim_vote()
        else:
            self._block_users()
            # Only the arbiter decides which nodes may mount: see docs/internals/quorum.md.
            await self._admitted.wait()
            dlm.start_dlm()
            timeout_s = DLM_S + DLM_TOKENS * self._settings.token_ms / 1000
            await dlm.wait_ready(self._settings.node, timeout_s=timeout_s)
            self._report("locks")
            await self._mount()
        # A voter must know the state: the voter may soon be the cluster's last node.
        await coming
        self._members.claim_vote()

    def _block_users(self) -> None:
        try:
            firewall.block_users()
        except OSError as error:
            if self._settings.root == MIRROR or not self._settings.is_virtual:
                raise SsiError(
                    "cannot set up the nftables rules that keep users from the cluster's daemons: "
                    f"{error}"
                ) from error
            # A kernel that the user has supplied may lack nftables.
            logger.warning(
                "users can send packets to corosync and the DLM, because nftables failed: %s", error
            )

    async def _mount(self) -> None:
        while True:
            self._journal_made.clear()
            try:
                await root.mount_root(await self._disk.open())
            except root.NoJournal:
                self._host.send(NeedJournal())
                await self._journal_made.wait()
            else:
                return

    def _on_journals(self, order: AddJournals) -> None:
        if order.wanted == 0:
            self._journal_made.set()
        else:
            self._group.create_task(self._add_journals(order.wanted))

    async def _add_journals(self, wanted: int) -> None:
        try:
            await add_journals(wanted)
        except SsiError as error:
            self._host.send(Trouble(str(error)))
        else:
            self._host.send(JournalsAdded(wanted))

    async def follow_journals(self) -> None:
        """Read each new physical node's journal. Only the node that adds it is told about it."""
        members = None
        while not self._settings.is_virtual:
            while members == self._cluster.state.view.members:
                await self._cluster.changes.wait()
            members = self._cluster.state.view.members
            await by_own_thread(learn_journals)

    async def _open(self, open_userland: Callable[[], Awaitable[None]]) -> None:
        self._report("mounted")
        claim_range(self._settings.node)
        self._group.create_task(maintain_range(self._settings.node))
        claim_identifiers(self._cluster)
        state = await self._cluster.wait_known()
        # The root file system may be blocked when this daemon is restarted.
        await by_own_thread(lambda: check_version(self._settings))
        await root.enter_userland("/sbin/make-userland", str(self._settings.node), state.view.life)
        await equip(self._settings)
        kernellog.quiet_console()
        await open_userland()
        await self._disk.join()
        for step in self._cluster.before_up:
            await step()
        if not self._released.is_set():
            self._host.send(Held())
            await self._released.wait()
        await self._cluster.rise()
        self._report("ready")
        # The caller starts the node's services, which the first command may need.
        self._group.create_task(add_swap(self._settings.swap))

    async def tidy(self) -> None:
        """Clean up this node's own files on the root file system, once the node is up."""
        state = await self._cluster.wait_known()
        try:
            await root.tidy(self._settings.node, state.view.life)
        except SsiError as error:
            logger.warning("cannot clean up /cluster/node%d: %s", self._settings.node, error)

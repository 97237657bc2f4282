# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the services that packages have installed: the links that update-rc.d has made."""

from __future__ import annotations

import asyncio
import logging
import os
import re
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.inittab import is_service
from ssi.node.cluster.state.services import MAX_SERVICES, Service, SetInstalled
from ssi.node.services.init.scripts import LEVELS, update_scripts
from ssi.node.userland.root import SYSROOT

logger = logging.getLogger(__name__)

TIMEOUT_S = 30.0

_LINK = re.compile(r"S(\d\d)(.+)")


def find_services(root: Path) -> tuple[Service, ...]:
    """Return the services that are enabled in `root`, in the order in which they start."""
    levels: dict[str, str] = {}
    orders: dict[str, str] = {}
    for level in LEVELS:
        directory = root / f"etc/rc{level}.d"
        for link in os.listdir(directory) if directory.is_dir() else ():
            if (found := _LINK.fullmatch(link)) and (root / "etc/init.d" / found[2]).exists():
                order, name = found.groups()
                levels[name] = levels.get(name, "") + level
                orders[name] = min(order, orders.get(name, order))
    names = sorted(levels, key=lambda name: (orders[name], name))
    for name in filter(lambda name: not is_service(name), names):
        logger.warning("service %r: its name is too long, or has other characters", name)
    return tuple(Service(name, levels[name]) for name in names if is_service(name))[:MAX_SERVICES]


def _scan(root: Path) -> tuple[Service, ...]:
    update_scripts(root)
    return find_services(root)


async def propose_services(cluster: Cluster) -> None:
    """Put the installed services into the replicated state; raises SsiError."""
    try:
        # In a thread: while locks are recovered, the root lets its readers wait.
        async with asyncio.timeout(TIMEOUT_S):
            services = await asyncio.to_thread(_scan, SYSROOT)
    except TimeoutError as error:
        raise SsiError("/etc/init.d: the root does not answer") from error
    except OSError as error:
        raise SsiError(f"{error.filename}: {error.strerror}") from error
    if cluster.known and cluster.known.services.installed != services:
        cluster.propose(SetInstalled(services))
        await cluster.changes.wait()

# SPDX-License-Identifier: GPL-2.0-or-later
"""The test network, the data disk and the host's directories, which a boot sets up."""

from __future__ import annotations

import logging
import os
from functools import partial
from pathlib import Path

from ssi.common.addresses import (
    PREFIX_LENGTH,
    TEST_INTERFACE,
    TEST_MTU,
    TEST_VLAN,
    address_for_tests,
)
from ssi.common.errors import SsiError
from ssi.common.hostmessages import NodeFaults
from ssi.node.base.scripts import read_script
from ssi.node.base.settings import Settings
from ssi.node.services.testbed.disk import MAPPED, map_disk
from ssi.node.userland import root
from ssi.node.userland.inside import in_userland
from ssi.node.userland.root import DATA

logger = logging.getLogger(__name__)

DONE = Path("/run/ssi/equipped")
FORGETFUL = "commit=3600,noauto_da_alloc,noinit_itable"
"""ext4 is to keep no more than a program has synced."""

_MS_NOSUID = 2
_MS_NODEV = 4


def _mount(source: str, target: Path, kind: str, flags: int, options: str = "") -> None:
    target.mkdir(parents=True, exist_ok=True)
    if number := root.call_mount(source, target, kind, flags, options):
        raise OSError(number, os.strerror(number), os.fspath(target))


async def _add_network(settings: Settings) -> None:
    address = f"{address_for_tests(settings.node)}/{PREFIX_LENGTH}"
    arguments = settings.interface, TEST_INTERFACE, str(TEST_VLAN), str(TEST_MTU), address
    await root.run("sh", "-c", read_script("add-test-network.sh"), "sh", *arguments)


async def equip(settings: Settings) -> None:
    """Set a virtual node up, once a boot and before any program runs; raises SsiError."""
    if not settings.is_virtual or DONE.exists():
        return
    try:
        await _add_network(settings)
    except SsiError:
        logger.warning("no test network: does the kernel lack CONFIG_VLAN_8021Q?")
    try:
        if settings.data:
            map_disk(settings.data, NodeFaults())
            await in_userland(partial(_mount, str(MAPPED), DATA, "ext4", 0, FORGETFUL))
        for number, text in enumerate(filter(None, settings.volumes.split(","))):
            target = Path(os.fsdecode(bytes.fromhex(text[2:])))
            flags = _MS_NOSUID | _MS_NODEV
            if text.startswith("ro"):
                flags |= root.MS_RDONLY
            await in_userland(partial(_mount, f"host{number}", target, "virtiofs", flags))
    except OSError as error:
        raise SsiError(f"mounting {error.filename or DATA}: {error.strerror}") from error
    DONE.touch()

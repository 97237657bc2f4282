# SPDX-License-Identifier: GPL-2.0-or-later
"""/proc on a kernel without the feature `mounts`, where local entries are symbolic links."""

from __future__ import annotations

import functools
import os

from ssi.node.base import fuse
from ssi.node.base.caller import MAX_PID
from ssi.node.base.fuse import Attributes, FuseEntry, FuseRequest, Op
from ssi.node.objects.mount import PROC
from ssi.node.services.procfs.inodes import LINK, is_number, local_node
from ssi.node.services.procfs.tree import LONG_S, ProcTree

_FIRST_PID = local_node("0")


def _find_name(number: int) -> str | None:
    """Return the name of a local entry, also of an entry that an earlier ssid has shown."""
    if 0 <= number - _FIRST_PID <= MAX_PID:
        return str(number - _FIRST_PID)
    return _list_names().get(number)


@functools.cache
def _list_names() -> dict[int, str]:
    return {local_node(name): name for name in os.listdir("/proc") if not name.isdigit()}


def _describe(name: str) -> Attributes:
    return Attributes(local_node(name), LINK, len(f"{PROC.behind}/{name}"))


class StockTree(ProcTree):
    """A `ProcTree` for an unpatched kernel, which links local entries to the kernel's procfs."""

    async def answer(self, request: FuseRequest) -> bytes:
        """Return the body of the answer; raises OSError."""
        name = _find_name(request.node)
        if name and request.op == Op.READLINK:
            return f"{PROC.behind}/{name}".encode()
        if name and request.op == Op.GETATTR:
            return fuse.pack_attributes(_describe(name), LONG_S)
        if request.op == Op.OPEN:
            # Most files have no size. A close must not wait for ssid: see fuse-elsewhere.patch.
            return fuse.pack_open(0, fuse.DIRECT_IO | fuse.NO_FLUSH)
        return await super().answer(request)

    def _local(self, name: str, name_s: float) -> FuseEntry:
        if not is_number(name):
            os.lstat(f"/proc/{name}")
            _list_names()[local_node(name)] = name  # a module may add an entry
        return FuseEntry(_describe(name), name_s, LONG_S)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The shared mounts, which every node has."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from typing import Annotated

from ssi.common.wire import Record
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.view import View

MAX_MOUNTS = 100
MAX_TEXT = 500
"""Characters of a field: the whole state must fit one message of corosync."""

Text = Annotated[str, range(MAX_TEXT + 1)]


class Mount(Record):
    """The first four fields of a line of fstab."""

    source: Text
    target: Text
    kind: Text = "auto"
    options: Text = "defaults"

    def has(self, *options: str) -> bool:
        """Return whether the mount has one of these options."""
        return not set(options).isdisjoint(self.options.split(","))

    def is_like(self, other: Mount) -> bool:
        """Return whether two mounts differ at most in their options."""
        return (self.source, self.target, self.kind) == (other.source, other.target, other.kind)


class Mounts(Record):
    """The shared mounts, in the order in which a node mounts them."""

    table: tuple[Mount, ...] = ()
    unmounted: Mapping[str, tuple[str, ...]] = dataclasses.field(default_factory=dict)
    """The last targets of `umount`, with its flags. A booting node skips their lines of fstab."""

    def find(self, target: str) -> Mount | None:
        """Return the mount on `target`."""
        return next((one for one in self.table if one.target == target), None)


class PutMount(Operation[Mounts], kind="put"):
    """Add a mount, or change its options. Another mount on the same target stays."""

    mount: Mount

    def apply(self, now: Mounts, _: View) -> Mounts:
        table = tuple(self.mount if self.mount.is_like(one) else one for one in now.table)
        if not now.find(self.mount.target) and len(table) < MAX_MOUNTS:
            table += (self.mount,)
        return Mounts(table, {k: v for k, v in now.unmounted.items() if k != self.mount.target})


class RemoveMount(Operation[Mounts], kind="remove"):
    """Remove the mount on a target."""

    target: Text
    flags: tuple[str, ...] = ()

    def apply(self, now: Mounts, _: View) -> Mounts:
        unmounted = [*now.unmounted.items(), (self.target, self.flags)][-MAX_MOUNTS:]
        return Mounts(tuple(one for one in now.table if one.target != self.target), dict(unmounted))

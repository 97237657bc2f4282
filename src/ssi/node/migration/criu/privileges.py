# SPDX-License-Identifier: GPL-2.0-or-later
"""The privileges that a process needs to become CRIU by executing `homecoming`.

A set-user-ID program gets only the capabilities of its caller's bounding set.
"""

from __future__ import annotations

from ssi.node.base.caller import Caller
from ssi.node.base.capabilities import (
    SECBIT_LOCKS,
    SECBIT_NOROOT,
    Capability,
    name_capabilities,
)

_NEEDED = (
    Capability.SETGID,
    Capability.SETPCAP,
    Capability.NET_ADMIN,
    Capability.SYS_CHROOT,
    Capability.SYS_ADMIN,
    Capability.SYS_TIME,
)
"""CRIU 4.1.1 fails, or kills the restored process, without any of these. A user's process needs
CAP_SETUID too."""


def find_dropped(process: Caller) -> str:
    """Return the privileges that CRIU needs and that a process has given up; empty if none."""
    sets = process.capabilities
    if sets.securebits & (SECBIT_NOROOT | SECBIT_LOCKS):
        return "privileges through its securebits"
    needed = [*_NEEDED, Capability.SETUID] if any(process.uids) else _NEEDED
    return name_capabilities(sum(1 << one for one in needed) & ~sets.bounding)

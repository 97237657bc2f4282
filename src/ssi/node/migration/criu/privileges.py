# SPDX-License-Identifier: GPL-2.0-or-later
"""The privileges that a process needs to become CRIU by executing `homecoming`.

A set-user-ID program gets only the capabilities of its caller's bounding set.
"""

from __future__ import annotations

from ssi.node.base.capabilities import (
    SECBIT_LOCKS,
    SECBIT_NOROOT,
    Capabilities,
    Capability,
    name_capabilities,
)

_NEEDED = (
    Capability.SETGID,
    Capability.SETUID,
    Capability.SETPCAP,
    Capability.NET_ADMIN,
    Capability.SYS_CHROOT,
    Capability.SYS_ADMIN,
    Capability.SYS_TIME,
)
"""CRIU 4.1.1 fails, or kills the restored process, without any of these."""


def find_dropped(sets: Capabilities) -> str:
    """Return the privileges that CRIU needs and that a process has given up; empty if none."""
    if sets.securebits & (SECBIT_NOROOT | SECBIT_LOCKS):
        return "privileges through its securebits"
    return name_capabilities(sum(1 << one for one in _NEEDED) & ~sets.bounding)

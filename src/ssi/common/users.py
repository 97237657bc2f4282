# SPDX-License-Identifier: GPL-2.0-or-later
"""The names of a cluster's users."""

from __future__ import annotations


def parse_users(text: bytes) -> dict[int, str]:
    """Return names by user IDs from a passwd file; of two names, the first."""
    users: dict[int, str] = {}
    for line in text.decode(errors="replace").splitlines():
        fields = line.split(":")
        if len(fields) > 2 and fields[2].isascii() and fields[2].isdigit():
            users.setdefault(int(fields[2]), fields[0])
    return users

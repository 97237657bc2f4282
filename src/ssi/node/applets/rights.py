# SPDX-License-Identifier: GPL-2.0-or-later
"""Rights: the check for requests that only root may make."""

from __future__ import annotations

from ssi.common.errors import SsiError


class Denied(SsiError):
    """The caller may not do this (EX_NOPERM)."""

    code = "denied"
    exit_status = 77


def check_root(uid: int, what: str) -> None:
    """Raise Denied unless `uid` is root's."""
    if uid != 0:
        raise Denied(f"only root may {what}")

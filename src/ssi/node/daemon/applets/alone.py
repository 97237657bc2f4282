# SPDX-License-Identifier: GPL-2.0-or-later
"""Declares the applets that a separate machine has."""

from ssi.node.daemon.applets import (  # noqa: F401 - each module declares its applets
    identity,
    init,
    journalctl,
    process,
    services,
    systemctl,
)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The applets, which answer the programs of the userland: see ssi.node.userland.local."""

from ssi.node.daemon.applets import (  # noqa: F401 - each module declares its applets
    api,
    init,
    journalctl,
    loadlevel,
    longjob,
    migrate,
    mounts,
    onall,
    onnode,
    process,
    query,
    registers,
    saved,
    services,
    spawndaemon,
    systemctl,
)

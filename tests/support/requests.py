# SPDX-License-Identifier: GPL-2.0-or-later
"""Who may make each request of ssid's local socket. tests/cluster/test_permissions.py tries all.

A new request needs a row here. The system calls are in tests/programs/permissions.py.
"""

from __future__ import annotations

import dataclasses

SSID = "/usr/lib/ssi/command"


@dataclasses.dataclass(frozen=True)
class Row:
    request: str
    command: str


class Public(Row):
    """Succeeds for every caller."""


class Stream(Row):
    """Writes a line for every caller, and does not end."""


@dataclasses.dataclass(frozen=True)
class RootOnly(Row):
    """Refused unless the caller is root and has the capability, if the row names one."""

    capability: str = ""


class Refused(Row):
    """Fails for every caller but root with all capabilities."""


@dataclasses.dataclass(frozen=True)
class Like(Row):
    """Succeeds on the process {pid} exactly if `model` does on that process's own node."""

    model: str


class Starts(Row):
    """Runs {program} with the caller's credentials."""


SIGNAL = "kill -0 {pid}"
MEMORY = "dd if=/proc/{pid}/mem count=0"

ROWS = [
    Public("api-cluster", f"{SSID} api-cluster"),
    Public("api-detailedtransition", f"{SSID} api-detailedtransition last 0"),
    Stream("api-events", f"{SSID} api-events 0 all"),
    Stream("api-feed", f"{SSID} api-feed events"),
    Public("api-members", f"{SSID} api-members group 1"),
    Public("api-membership", f"{SSID} api-membership"),
    Public("api-node", f"{SSID} api-node 1"),
    Public("api-nodes", f"{SSID} api-nodes"),
    Public("api-processes", f"{SSID} api-processes"),
    RootOnly("api-setstate", f"{SSID} api-setstate 3 SHUTDOWN", "CAP_SYS_ADMIN"),
    Public("api-transition", f"{SSID} api-transition 0"),
    Like("checkpoint", "checkpoint --check {pid}", MEMORY),
    Like("checkpoint", "checkpoint {pid} {directory}/saved", MEMORY),
    Public("clreg", "clreg list"),
    RootOnly("clreg", "clreg set name value", "CAP_SYS_ADMIN"),
    Public("cluster", "cluster -v"),
    RootOnly("cluster", "cluster cordon 3", "CAP_SYS_ADMIN"),
    RootOnly("cluster", "cluster drain 3", "CAP_SYS_ADMIN"),
    RootOnly("cluster", "cluster uncordon 3", "CAP_SYS_ADMIN"),
    Public("clustername", "clustername"),
    Public("clusternode_avail", "clusternode_avail 1"),
    Public("clusternode_getstate", "clusternode_getstate 1"),
    Public("clusternode_num", "clusternode_num"),
    RootOnly("clusternode_setstate", "clusternode_setstate 3 SHUTDOWN", "CAP_SYS_ADMIN"),
    RootOnly("clusternode_shutdown", "clusternode_shutdown 3", "CAP_SYS_BOOT"),
    Starts("fast", "fast {program}"),
    Public("fastnode", "fastnode"),
    RootOnly("halt", "halt", "CAP_SYS_BOOT"),
    RootOnly("journalctl", "journalctl -n 1"),
    Public("keepalive", "keepalive status"),
    RootOnly("keepalive", "keepalive stop", "CAP_SYS_ADMIN"),
    Public("loadlevel", "loadlevel"),
    Like("loadlevel", "loadlevel why {pid}", SIGNAL),
    RootOnly("loadlevel", "loadlevel -a on", "CAP_SYS_ADMIN"),
    Public("loads", "loads"),
    RootOnly("longjob-slot", f"{SSID} longjob-slot stop 1001 /job", "CAP_KILL"),
    Refused("longjob-slot", f"{SSID} longjob-slot add 1001 /job"),
    Like("migrate", "migrate --check {pid}", SIGNAL),
    Like("migrate", "migrate --unpin {pid}", SIGNAL),
    Like("migrate", "migrate 2 {pid}", SIGNAL),
    Like("migrate", "cp {directory}/node /proc/{pid}/goto", SIGNAL),
    Like("migrate", "cat /proc/{pid}/cantmove", SIGNAL),
    Refused("mount", "mount --bind /srv /mnt"),
    Refused("mount", f"{SSID} mount --bind /srv /mnt"),
    Starts("onall", "onall -n 2 {program}"),
    Starts("onnode", "onnode 2 {program}"),
    Starts("place", "env SSI_ELSEWHERE=1 /usr/lib/ssi/place 1 /usr/bin/env env {program}"),
    RootOnly("poweroff", "poweroff", "CAP_SYS_BOOT"),
    RootOnly("reboot", "reboot", "CAP_SYS_BOOT"),
    Refused("restart", "restart {directory}/of-root"),
    Refused("restart", "restart --check {directory}/of-root"),
    Public("runlevel", "runlevel"),
    Public("servicenodes", "/usr/lib/ssi/servicenodes ssh"),
    RootOnly("servicenodes", "/usr/lib/ssi/servicenodes"),
    RootOnly("shutdown", "shutdown +60", "CAP_SYS_BOOT"),
    Public("spawndaemon", "spawndaemon -L"),
    RootOnly("spawndaemon", "spawndaemon -X", "CAP_SYS_ADMIN"),
    Public("sync-space", f"{SSID} sync-space"),
    Public("systemctl", "systemctl list-units"),
    RootOnly("systemctl", "systemctl daemon-reload"),
    RootOnly("telinit", "telinit q"),
    Refused("telinit", "telinit 0"),
    Refused("umount", "umount {directory}/mounted"),
    Refused("umount", f"{SSID} umount {{directory}}/mounted"),
    Public("where_pid", "where_pid 1"),
]

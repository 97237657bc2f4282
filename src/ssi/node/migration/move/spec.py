# SPDX-License-Identifier: GPL-2.0-or-later
"""The description of a migrating process, which the source sends in addition to the images."""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Pid
from ssi.node.base.usage import Usage
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.files.locks import Lock
from ssi.node.objects.connections.moving import NONE, Moving
from ssi.node.process.files.descriptors import Descriptor
from ssi.node.process.files.pipes import Pipe
from ssi.node.process.lifecycle.ghost import Ghost
from ssi.node.process.relatives.children import Child
from ssi.node.process.table.stops import Stops


class RemoteFile(Record):
    """An open file that the plugin, not CRIU, opens on the target. Most stay with a ghost."""

    entry: Natural
    """CRIU's entry for the open file."""
    node: Natural
    ghost: str
    """The ID of the ghost or intermediate ghost that has the file on `node`."""
    fd: Natural
    """The descriptor in that ghost."""
    flags: Natural
    process: Natural = 0
    """The handle of a pidfd, which needs no ghost; 0 for other files."""
    relay: bool = False
    """Whether the file is a socket that needs a relay."""
    opened: Descriptor | None = None
    """Set for a GFS2 file whose offset other processes share. `ghost` does its flock()."""
    pipe: Pipe | None = None

    def is_of(self, ghost: Ghost) -> bool:
        """Return whether the file refers to a descriptor of `ghost`."""
        return self.ghost == ghost.id and not self.process


class Spec(Record):
    """Everything besides the images that the target needs to know about one migrating process."""

    pid: Pid
    home: Natural
    """The node of the ghost."""
    ghost: str
    """The id of the ghost."""
    parent: Natural
    """The process whose proxy is to be the parent; 0 for none.

    For an orphan, this may be the dead leader of its session or group.
    """
    ancestors: Sequence[Pid]
    group: Pid
    session: Natural
    tty: Natural
    """The number of the process's terminal, 0 for none."""
    devices: Natural
    """The node whose /dev the process uses."""
    pinned: bool
    """Whether the process may not migrate again."""
    files: Sequence[RemoteFile]
    children: Sequence[Child]
    locks: Sequence[Lock]
    """The file locks of the process."""
    left: Sequence[Natural]
    """The descriptors of the target's ghost that other processes on the source use."""
    clocks: ClockReadings
    sockets: Moving = NONE
    """The TCP and UDP sockets."""
    usage: tuple[Usage, Usage] = ((), ())
    """The resource usage of the process itself, and of its reaped children."""
    ghost_pid: Natural = 0
    """The ghost's PID, if `onnode` has started the process, whose own PID may differ."""
    is_last: bool = True
    """Whether this is the last member of the migration."""
    boot: tuple[Natural, str] = (0, "")
    """The home node and its boot ID, because it may reboot during the migration."""
    unit: str = ""
    """The unit in whose cgroup the process is."""
    stops: Stops | None = None
    """For a descendant: which of its stops the parent has waited for."""
    shown_parent: Natural = 0
    """The result of the process's getppid()."""
    held: bool = False
    """Whether the process's ghost is a replacement ghost."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The source's description of a moving process, sent besides the images."""

from __future__ import annotations

from collections.abc import Sequence

from ssi.common.wire import Natural, Record
from ssi.node.base.caller import Pid
from ssi.node.base.usage import Usage
from ssi.node.migration.criu.clocks import ClockReadings
from ssi.node.migration.files.locks import Lock
from ssi.node.objects.connections.moving import NONE, Moving
from ssi.node.process.descriptors import Descriptor
from ssi.node.process.family import Child
from ssi.node.process.lifecycle.ghost import Ghost
from ssi.node.process.pipes import Pipe
from ssi.node.process.stops import Stops


class RemoteFile(Record):
    """The object to which a descriptor of the remote device is to lead."""

    entry: Natural
    """CRIU's entry for the open file."""
    node: Natural
    ghost: str
    """The id of the ghost or remnant that has the file on `node`."""
    fd: Natural
    """The descriptor in that ghost or remnant."""
    flags: Natural
    process: Natural = 0
    """A handle that needs no ghost: a descriptor of a process. 0 for the others."""
    relay: bool = False
    """The file is a socket."""
    opened: Descriptor | None = None
    """Set for a file of the root whose position other processes share; `ghost` locks it."""
    pipe: Pipe | None = None

    def is_of(self, ghost: Ghost) -> bool:
        """Return whether the file leads to a descriptor of `ghost`."""
        return self.ghost == ghost.id and not self.process


class Spec(Record):
    """The whole description of a moving process."""

    pid: Pid
    home: Natural
    """The node of the ghost."""
    ghost: str
    """The id of the ghost."""
    parent: Natural
    """The process whose stand-in is to be the parent; 0 for none.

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
    """The process may not move again."""
    files: Sequence[RemoteFile]
    children: Sequence[Child]
    locks: Sequence[Lock]
    """The file locks of the process."""
    left: Sequence[Natural]
    """Descriptors of the target's ghost or remnant that other processes on the source use."""
    clocks: ClockReadings
    sockets: Moving = NONE
    """The TCP and UDP sockets."""
    usage: tuple[Usage, Usage] = ((), ())
    """The process's own, and that of its reaped children."""
    ghost_pid: Natural = 0
    """The PID of the ghost, if `onnode` has started the process, which may have got another."""
    is_last: bool = True
    """No other member of the move follows."""
    boot: tuple[Natural, str] = (0, "")
    """The boot of the home that has the ghost: the home may reboot during the move."""
    unit: str = ""
    """The unit in whose cgroup the process is."""
    stops: Stops | None = None
    """What the parent of a descendant has collected."""
    shown_parent: Natural = 0
    """The result of the process's getppid()."""

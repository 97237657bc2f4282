# SPDX-License-Identifier: GPL-2.0-or-later
"""What a driver is asked to run: a virtual node, or a kernel that does one job and exits."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from ssi.common.addresses import MTU
from ssi.common.wire import Value
from ssi.host.nodes.choice import AUTO
from ssi.host.replay.settings import Replay


class Disk(Value):
    """A file of the host that a kernel gets as a block device."""

    path: Path
    is_read_only: bool = False
    base: int | None = None
    """The descriptor of an image that has all sectors that were never written to `path`."""
    undo_log: int | None = None
    """The descriptor of the file that gets the former data of writes that are not flushed yet."""
    opened: int | None = None
    """The descriptor to which `path` refers, if the path is in /proc/self/fd."""


class NodeSpec(Value):
    """The files and settings of a virtual node."""

    node: int
    kernel: Path
    ramdisk: Path
    root: Disk | None
    """None if the node reaches the root file system only through other nodes."""
    swap: Path
    memory_mib: int
    name: str
    """Unique in `directory` for each boot."""
    directory: Path
    """A directory with a short and plain path, for the driver's sockets."""
    root_parameter: str = "root"
    """The setting of ssid that gets the name of the root disk's device."""
    data: Disk | None = None
    guarded: bool = False
    """Whether the node's users must be kept out of the kernel's memory."""
    cpus: int = 1
    mtu: int = MTU
    is_durable: bool = True
    """Whether a flush must reach the host's disk."""
    volumes: Sequence[Path] = ()
    """The socket of each volume's virtiofsd."""
    lock_file: int | None = None
    """The descriptor of the file through which standalone nodes lock the files of volumes."""
    extra: tuple[str, ...] = ()
    """More parameters for the kernel's command line. They override those of the driver."""

    def list_descriptors(self) -> list[int]:
        """Return the descriptors in this specification."""
        disks = [disk for disk in (self.root, self.data) if disk]
        named = (
            self.lock_file,
            *(fd for one in disks for fd in (one.base, one.undo_log, one.opened)),
        )
        return [fd for fd in named if fd is not None]


class Boot(Value):
    """A kernel that runs without a network until its init program powers it off.

    The program finds its devices in environment variables. It appends a, b or c to SSI_DISK for
    the `disks`, writes lines for the host to SSI_REPORTS, and has SSI_OUTPUT and SSI_ERRORS if
    `outputs` are given.
    """

    kernel: Path
    ramdisk: Path
    init: str
    disks: Sequence[Disk]
    memory_mib: int
    deadline_s: float | None
    extra: Sequence[str] = ()
    volumes: Sequence[Path] = ()
    """The socket of each volume's virtiofsd."""
    outputs: Sequence[int] = ()
    """The descriptors of two regular files, for the program's output and errors."""
    is_dry: bool = False
    """Whether the writes to the first disk are discarded at the end."""
    guarded: bool = False
    accelerator: str = AUTO
    replay: Replay | None = None
    """The seed and the date with which the kernel writes the same data in each run."""


class BootPlace(Value):
    """Where the kernel of a `Boot` runs."""

    directory: Path
    """An empty directory with a short and plain path."""
    log: Path
    """The file for the console's output."""
    held: Sequence[int]
    """Descriptors that the kernel keeps open as long as it runs, such as locks."""

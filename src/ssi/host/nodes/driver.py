# SPDX-License-Identifier: GPL-2.0-or-later
"""The interface of a driver: the code that runs virtual nodes in one particular way.

`ssi.host.drivers` chooses the driver. Other code asks the driver for the feature or the behaviour
that it needs, and never which driver it is.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterator, Sequence
from pathlib import Path
from typing import Protocol

from ssi.common.wire import Value
from ssi.host.checks import Check
from ssi.host.nodes.backtrace import Frame
from ssi.host.nodes.node import Attachments, VirtualNode
from ssi.host.nodes.specs import Boot, BootPlace, NodeSpec
from ssi.host.replay.simulation import Simulation


class Features(Value):
    """The properties in which the drivers differ."""

    guards_several_cpus: bool
    """Whether a node with several CPUs can keep its users out of the kernel's memory."""
    has_exact_date: bool
    """Whether a kernel boots with the host's date. If not, the supervisor corrects the date."""
    slowness: int
    """The factor for the default token timeout, and for the time that a boot may take."""
    host_mib: int
    """The memory that each node needs on the host, in addition to what its kernel uses."""


class KernelBuild(Value):
    """How a driver's kernel is made from the patched sources."""

    name: str
    """The name of the artifact."""
    file: str
    """The kernel's path among the images in the cache."""
    arch: str
    target: str
    """The target for make."""
    unstripped: str
    """The file in the tree that has the debug information."""
    image: str | None
    """The file in the tree that boots; None if that is `unstripped`, without its symbols."""
    objects: int
    """The approximate number of object files."""
    packages: tuple[str, ...] = ()
    """The host's packages that only this kernel's build needs."""


class Debuggee(Value):
    """How gdb reaches the kernel of a running node."""

    kernel: Path
    """The file that the node has booted, which may no longer exist."""
    is_program: bool
    """Whether gdb can read that file as an executable."""
    commands: Sequence[str]
    """The commands with which gdb stops the kernel and takes control."""


class Runner(Protocol):
    """Runs the nodes of one cluster on one host."""

    def run_node(
        self, spec: NodeSpec, attachments: Attachments
    ) -> contextlib.AbstractAsyncContextManager[VirtualNode]:
        """Run a node. Leaving the block kills the node's processes and waits until they exit."""

    async def pause(self, kernels: Collection[int], *, guarded: bool) -> None:
        """Stop the clock, and the nodes with these process groups; raises SsiError."""

    async def resume(self) -> None:
        """Undo `pause`, even if it has failed."""

    def end_debugging(self, kernel: int) -> None:
        """Note that the debugger of the node with this process group has exited."""

    def read_clock(self) -> float:
        """Return the monotonic time without the pauses, in seconds."""

    async def watch(self) -> None:
        """Share the host's CPUs among the nodes. This may go on until it is cancelled."""

    async def rotate(self, nodes: Collection[int]) -> None:
        """Like `watch`, for the short time in which `nodes` boot."""


class Driver(Protocol):
    """One way to run kernels."""

    name: str
    build: KernelBuild
    disk_marker: str
    """A part of the command line of each process that writes to a cluster's root disk."""

    @property
    def accelerator(self) -> str:
        """The accelerator that the driver uses on this host; "auto" if it has no choice."""

    @property
    def features(self) -> Features:
        """The driver's features on this host."""

    def examine_host(self, *, guarded: bool = False, cpus: int = 1) -> Iterator[Check]:
        """Check that this host can run nodes with these settings."""

    def examine_extras(self) -> Iterator[Check]:
        """Check for the features of this host that a start with other settings could use."""

    def is_kernel(self, path: Path) -> bool:
        """Return whether a file has the format of this driver's kernels; raises OSError."""

    def check_kernel(self, path: Path) -> None:
        """Raise SsiError if a file with that format still cannot be booted."""

    def read_version(self, kernel: Path) -> str:
        """Return a kernel's release, as `uname -r` prints it; raises OSError."""

    def can_use_base(self, kernel: Path) -> bool:
        """Return whether a node with this kernel supports `Disk.base`."""

    def open_runner(self, cpus: int, find_program: Callable[[str], Path]) -> Runner:
        """Return a runner for nodes with `cpus` CPUs, which may use our programs in native/."""

    def check_replay(self, kernel: Path | None) -> None:
        """Raise SsiError unless this host, and a kernel that the user chose, can run a replay."""

    def open_replay_runner(self, simulation: Simulation) -> Runner:
        """Return a runner whose nodes run in virtual time. `check_replay` must have passed."""

    async def run_once(self, boot: Boot, place: BootPlace, on_report: Callable[[str], None]) -> str:
        """Run a kernel until it exits; return the message of its panic, or an empty string.

        `on_report` gets each line from the init program. Cancelling this call kills the kernel.
        """

    def is_stray(self, group: int, members: Collection[int], directory: Path) -> bool:
        """Return whether a process group is a node whose `NodeSpec.directory` is in `directory`."""

    def find_debuggee(self, group: int) -> Debuggee:
        """Return how to debug the node with this process group."""

    def find_frames(self, console: str) -> list[Frame]:
        """Return the stack of the last panic in a console's output."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The two kinds of cluster: a single system image, and standalone nodes.

The option `separate` chooses the kind. Other code asks the kind for the fact or the behaviour that
it needs, and never which kind it is.
"""

from __future__ import annotations

import abc
from collections.abc import Collection

from ssi.common.addresses import MTU, TEST_MTU, address_for_tests, node_address
from ssi.common.errors import UsageError

STANDALONE_DATA = "4G"


class ClusterKind(abc.ABC):
    """What the nodes of a cluster have in common, and what follows from that."""

    name: str
    """The kind's name in messages."""
    separate: bool
    """The value that stands for this kind in files and messages."""
    shares_root: bool
    """Whether the nodes write to the root disk. If not, each writes only to its data disk."""
    shares_processes: bool
    """Whether a node sees the other nodes' processes, and can run and take over programs there."""
    has_interconnect: bool
    """Whether the nodes run corosync and the DLM. If not, they have only the test network."""
    has_cluster_address: bool
    mtu: int
    """The MTU of a node's interface."""

    @abc.abstractmethod
    def list_systems(self, nodes: Collection[int]) -> list[int]:
        """Return one of `nodes` for each root file system, with its packages and services."""

    @abc.abstractmethod
    def find_test_address(self, node: int) -> str:
        """Return a node's address on the test network."""

    @abc.abstractmethod
    def choose_data(self, given: str | None) -> str | None:
        """Return the size of the data disks for the value of `--data`; None for no disks."""

    @abc.abstractmethod
    def check_start(self, *, data_mib: int, disks: int, has_hosts: bool, has_address: bool) -> None:
        """Raise UsageError if a start asks for something that this kind lacks."""


class _SingleImage(ClusterKind):
    name = "a single system image"
    separate = False
    shares_root = shares_processes = has_interconnect = has_cluster_address = True
    mtu = MTU

    def list_systems(self, nodes: Collection[int]) -> list[int]:
        return [min(nodes)]

    def find_test_address(self, node: int) -> str:
        return address_for_tests(node)

    def choose_data(self, given: str | None) -> str | None:
        return given

    def check_start(self, *, data_mib: int, disks: int, has_hosts: bool, has_address: bool) -> None:
        """Accept any start."""


class _Standalone(ClusterKind):
    name = "standalone nodes"
    separate = True
    shares_root = shares_processes = has_interconnect = has_cluster_address = False
    mtu = TEST_MTU

    def list_systems(self, nodes: Collection[int]) -> list[int]:
        return sorted(nodes)

    def find_test_address(self, node: int) -> str:
        return node_address(node)

    def choose_data(self, given: str | None) -> str | None:
        return given or STANDALONE_DATA

    def check_start(self, *, data_mib: int, disks: int, has_hosts: bool, has_address: bool) -> None:
        for is_wrong, why in (
            (not data_mib, "need their own disks, so --data cannot be 0"),
            (disks > 1, "have no shared root file system that --disks could mirror"),
            (has_hosts, "must all run on one host"),
            (has_address, "have no cluster address"),
        ):
            if is_wrong:
                raise UsageError(f"{self.name} {why}")


SINGLE_IMAGE: ClusterKind = _SingleImage()
STANDALONE: ClusterKind = _Standalone()


def choose_kind(*, separate: bool | None) -> ClusterKind:
    """Return the kind for a value of the option `separate`."""
    return STANDALONE if separate else SINGLE_IMAGE

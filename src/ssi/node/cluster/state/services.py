# SPDX-License-Identifier: GPL-2.0-or-later
"""The distribution's services: which are installed, and on which node each of them runs.

A line of inittab.ssi with the action ``service`` names some services, or by ``*`` all services that
no other line names. Init does not start a service that no line names.
"""

from __future__ import annotations

from collections.abc import Iterable

from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Record
from ssi.node.cluster.state.inittab import Entry, is_service, list_services
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.view import View

ACTION = "service"
OTHERS = "*"

PREFIX = "rc/"
"""The prefix of the ids of services: no line of inittab.ssi has such an id."""

MAX_SERVICES = 300
"""All services must fit one message of corosync."""


def _check_name(name: str) -> None:
    if not is_service(name):
        raise ProtocolError(f"{name!r:.80} is no name of a service")


class Service(Record):
    """An installed service, and the runlevels for which it is enabled."""

    name: str
    levels: str

    def __post_init__(self) -> None:
        _check_name(self.name)


class Claim(Record):
    """A node that runs a service, or is about to start or to stop it; `boot` is the boot ID."""

    service: str
    node: NodeNumber
    boot: str

    def __post_init__(self) -> None:
        _check_name(self.service)


class Services(Record):
    """All services, in the order in which they are started."""

    installed: tuple[Service, ...] = ()
    holders: frozenset[Claim] = frozenset()


class SetInstalled(Operation[Services], kind="installed"):
    """A node has listed the installed services."""

    installed: tuple[Service, ...]

    def apply(self, now: Services, _: View) -> Services:
        return Services(self.installed, now.holders)


class Hold(Operation[Services], kind="hold"):
    """A node is about to start a service."""

    claim: Claim

    def apply(self, now: Services, view: View) -> Services:
        living = frozenset(claim for claim in now.holders if view.is_alive(claim.node, claim.boot))
        return Services(now.installed, living | {self.claim})


class Release(Operation[Services], kind="release"):
    """A node has stopped a service."""

    claim: Claim

    def apply(self, now: Services, _: View) -> Services:
        return Services(now.installed, now.holders - {self.claim})


def are_held(services: Services, view: View) -> bool:
    """Return whether a living node has a service, or is about to start or to end one."""
    return any(view.is_alive(claim.node, claim.boot) for claim in services.holders)


def find_line(lines: Iterable[Entry], name: str) -> Entry | None:
    """Return the line of inittab.ssi that says where the service `name` runs."""
    candidates = [line for line in lines if line.action == ACTION]
    for wanted in name, OTHERS:
        for line in candidates:
            if wanted in list_services(line.command):
                return line
    return None


def place_services(lines: Iterable[Entry], installed: Iterable[Service]) -> list[Entry]:
    """Return an entry for each of the services that a line names."""
    lines = tuple(lines)
    placed = []
    for service in installed:
        line = find_line(lines, service.name)
        levels = "".join(level for level in service.levels if line and line.is_in(level))
        if line and levels:
            placed.append(Entry(PREFIX + service.name, levels, ACTION, line.where, service.name))
    return placed


def is_free(services: Services, entry: Entry, view: View) -> bool:
    """Return whether each living node that holds the service of `entry` should still run it."""
    return all(
        entry.is_for(claim.node, view.init_node)
        for claim in services.holders
        if claim.service == entry.command and view.is_alive(claim.node, claim.boot)
    )

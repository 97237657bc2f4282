# SPDX-License-Identifier: GPL-2.0-or-later
"""The distribution's services: which are installed, and on which node each of them runs.

A line of inittab.ssi with the action ``service`` names some services, or by ``*`` all services that
no other line names. Init does not start a service that no line names.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Message
from ssi.node.state.inittab import Entry, is_service, list_services
from ssi.node.state.view import View

ACTION = "service"
OTHERS = "*"

PREFIX = "rc/"
"""The prefix of the ids of services: no line of inittab.ssi has such an id."""

MAX_SERVICES = 300
"""All services must fit one message of corosync."""


def _check_name(name: str) -> None:
    if not is_service(name):
        raise ProtocolError(f"{name!r:.80} is no name of a service")


@dataclasses.dataclass(frozen=True, slots=True)
class Service:
    """An installed service, and the runlevels for which it is enabled."""

    name: str
    levels: str

    def __post_init__(self) -> None:
        _check_name(self.name)


@dataclasses.dataclass(frozen=True, slots=True)
class Claim:
    """A node that runs a service, or is about to start or to stop it; `boot` is the boot ID."""

    service: str
    node: NodeNumber
    boot: str

    def __post_init__(self) -> None:
        _check_name(self.service)


@dataclasses.dataclass(frozen=True, slots=True)
class Services:
    """All services, in the order in which they are started."""

    installed: tuple[Service, ...] = ()
    holders: frozenset[Claim] = frozenset()

    def apply(self, message: Message, view: View) -> Services:
        """Return the services after an operation, or raise ProtocolError."""
        operation = wire.get_text(message, "do")
        match operation:
            case "installed":
                installed = wire.get(message, "installed", tuple[Service, ...])
                return dataclasses.replace(self, installed=installed)
            case "hold":
                living = frozenset(claim for claim in self.holders if _lives(claim, view))
                return dataclasses.replace(self, holders=living | {wire.load(Claim, message)})
            case "release":
                gone = wire.load(Claim, message)
                return dataclasses.replace(self, holders=self.holders - {gone})
            case _:
                raise ProtocolError(f"unknown operation {operation!r:.40}")


def are_held(services: Services, view: View) -> bool:
    """Tell whether a living node has a service, or is about to start or to end one."""
    return any(_lives(claim, view) for claim in services.holders)


def _lives(claim: Claim, view: View) -> bool:
    return claim.node in view.alive and view.boot_of(claim.node) == claim.boot


def find_line(lines: Iterable[Entry], name: str) -> Entry | None:
    """Return the line of inittab.ssi that says where the service `name` runs."""
    others = None
    for line in lines:
        if line.action != ACTION:
            continue
        if name in list_services(line.command):
            return line
        if OTHERS in list_services(line.command):
            others = others or line
    return others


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
    """Tell whether each living node that holds the service of `entry` is still meant to run it."""
    return all(
        entry.is_for(claim.node, view.init_node)
        for claim in services.holders
        if claim.service == entry.command and _lives(claim, view)
    )

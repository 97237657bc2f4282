# SPDX-License-Identifier: GPL-2.0-or-later
"""Which units are enabled, what users have ordered, and which services each node holds."""

from __future__ import annotations

import dataclasses
import enum
import re
from collections.abc import Collection, Mapping

from ssi.common.errors import ProtocolError
from ssi.common.nodes import NodeNumber
from ssi.common.wire import Natural, Record
from ssi.node.cluster.state.operation import Operation
from ssi.node.cluster.state.view import View

MAX_UNITS = 400
"""All units must fit one message of corosync."""

BY_BOOT = 1
"""The serial number of the start that an enabled unit gets without an order."""


def is_unit_name(name: str) -> bool:
    """Return whether a unit may be called `name`."""
    return re.fullmatch(r"[\w:\\-][\w:.\\@+-]{0,199}\.[a-z]+", name, re.ASCII) is not None


class Kind(enum.StrEnum):
    """Where a service comes from."""

    UNIT = "unit"
    ENTRY = "entry"
    """A line of inittab.ssi."""
    SLOT = "slot"
    """An instance of a program of keepalive."""


class Verb(enum.StrEnum):
    """What an order asks of a unit."""

    START = "start"
    RESTART = "restart"
    STOP = "stop"


class Active(enum.StrEnum):
    """systemd's ActiveState."""

    ACTIVE = "active"
    RELOADING = "reloading"
    ACTIVATING = "activating"
    DEACTIVATING = "deactivating"
    FAILED = "failed"
    INACTIVE = "inactive"


class Links(Record):
    """A unit's relations to other units."""

    after: tuple[str, ...] = ()
    before: tuple[str, ...] = ()
    needs: tuple[str, ...] = ()
    """The unit does not start if one of these has failed to start before it."""
    follows: tuple[str, ...] = ()
    """The unit stops and restarts with these."""
    beside: str = ""
    """A socket runs on the nodes of this service."""
    is_early: bool = False
    """Whether the unit prepares a node: it runs on each node, before the other units."""
    conflicts: tuple[str, ...] = ()


def list_conflicting(links: Mapping[str, Links], names: Collection[str]) -> set[str]:
    """Return the units that a start of `names` stops; either of two units may name the other."""
    named = {other for name in links.keys() & names for other in links[name].conflicts}
    naming = {name for name, its in links.items() if not {*its.conflicts}.isdisjoint(names)}
    return (named | naming).difference(names)


class Order(Record):
    """The last order for a unit. A node carries out each serial number once."""

    verb: Verb
    serial: Natural = 0
    level: str = ""
    """The runlevel in which the order was given."""


class Report(Record):
    """A service's state on one node. The node *holds* the service while processes may exist."""

    name: str
    node: NodeNumber
    boot: str
    state: Active
    serial: Natural = 0
    """The last start or restart that the node has taken up."""
    wanted: bool = False
    pending: bool = False
    """Whether that start is still under way."""
    ok: bool = True
    kind: Kind = Kind.UNIT
    taken: float = 0.0
    """When the node took the service: an earlier report, whose release is under way, differs."""

    @property
    def holds(self) -> bool:
        """Whether another node must wait before it takes the service over."""
        return self.state not in {Active.INACTIVE, Active.FAILED}


class Services(Record):
    """All units that are enabled or have been ordered, and the reports about all services."""

    links: Mapping[str, Links] = dataclasses.field(default_factory=dict)
    enabled: Mapping[str, str] = dataclasses.field(default_factory=dict)
    """The runlevels of each unit that a boot starts."""
    orders: Mapping[str, Order] = dataclasses.field(default_factory=dict)
    reports: tuple[Report, ...] = ()
    serial: Natural = BY_BOOT

    def list_reports(
        self, view: View, name: str | None = None, kind: Kind | None = Kind.UNIT
    ) -> list[Report]:
        """Return the reports of living nodes; None stands for any name, or any kind."""
        boots = view.boots
        return [
            one
            for one in self.reports
            if name in (None, one.name)
            and kind in (None, one.kind)
            and boots.get(one.node) == one.boot
        ]


def _tidy(now: Services, view: View) -> Services:
    """Return `now` without the units that nothing refers to; raises ProtocolError."""
    reports = now.list_reports(view)
    used = {*now.enabled, *(one.name for one in reports if one.state is not Active.INACTIVE)}
    used |= {name for name, order in now.orders.items() if order.verb is not Verb.STOP}
    if len(used) > MAX_UNITS or not all(map(is_unit_name, used)):
        raise ProtocolError(f"{len(used)} units, or a wrong name among them")
    # A user's command may still wait for the report of a unit that has ended.
    kept = [one for one in reports if one.name in used or one in reports[-MAX_UNITS:]]
    kept += (one for one in now.reports if one.kind is not Kind.UNIT)
    return dataclasses.replace(
        now,
        links={name: links for name, links in now.links.items() if name in used},
        orders={name: order for name, order in now.orders.items() if name in used},
        reports=tuple(kept),
    )


class SetEnabled(Operation[Services], kind="enabled"):
    """A node has listed the enabled units. The orders for the units in `reset` lapse."""

    enabled: Mapping[str, str]
    links: Mapping[str, Links]
    reset: tuple[str, ...] = ()

    def apply(self, now: Services, view: View) -> Services:
        orders = {name: order for name, order in now.orders.items() if name not in self.reset}
        links = {**now.links, **self.links}
        starting = self.enabled.keys() - now.enabled.keys() - orders.keys()
        orders |= dict.fromkeys(sorted(list_conflicting(links, starting)), Order(Verb.STOP))
        return _tidy(
            dataclasses.replace(now, enabled=self.enabled, links=links, orders=orders), view
        )


class Give(Operation[Services], kind="give"):
    """A user, a timer or a socket gives orders."""

    verbs: Mapping[str, Verb]
    links: Mapping[str, Links]
    level: str

    def apply(self, now: Services, view: View) -> Services:
        serial = now.serial + 1
        links = {**now.links, **self.links}
        # Here too, since another node may have started a conflicting unit at the same time.
        started = [name for name, verb in self.verbs.items() if verb is not Verb.STOP]
        verbs = dict.fromkeys(sorted(list_conflicting(links, started)), Verb.STOP) | {**self.verbs}
        given = {name: Order(verb, serial, self.level) for name, verb in verbs.items()}
        orders = {**now.orders, **given}
        return _tidy(dataclasses.replace(now, links=links, orders=orders, serial=serial), view)


class Reported(Operation[Services], kind="report"):
    """A service's state has changed on a node; `once` for a unit that no other node is to run."""

    report: Report
    once: bool = False

    def apply(self, now: Services, view: View) -> Services:
        new, orders = self.report, dict(now.orders)
        reports = [
            one
            for one in now.list_reports(view, kind=None)
            if (one.name, one.node, one.kind) != (new.name, new.node, new.kind)
        ]
        if new.holds or new.kind is Kind.UNIT:  # only systemctl asks for a service that has ended
            reports.append(new)
        # A job that has ended, as a timer's, must not run again on the next node.
        has_ended = self.once and new.wanted and not new.holds and new.name not in now.enabled
        if has_ended and new.name in orders and orders[new.name].serial == new.serial:
            del orders[new.name]
        return dataclasses.replace(now, orders=orders, reports=tuple(reports))


def are_held(
    services: Services, view: View, node: int | None = None, kind: Kind | None = None
) -> bool:
    """Return whether `node`, or any living node, holds a service of `kind`, or of any kind."""
    reports = services.list_reports(view, kind=kind)
    return any(one.holds and node in {None, one.node} for one in reports)

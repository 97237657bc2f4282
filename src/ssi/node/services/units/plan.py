# SPDX-License-Identifier: GPL-2.0-or-later
"""Where each unit runs and which units it waits for, from the replicated state alone.

A line of inittab.ssi with the action ``service`` names some units, or by ``*`` all units that no
other line names. An early unit without a line of its own runs on each node. Any other unit that no
line names runs only by an order, on the init node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from ssi.node.base.marks import number_lineage
from ssi.node.cluster.state.inittab import Entry, list_services
from ssi.node.cluster.state.services import Links, Order, Report, Verb, list_conflicting
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.view import NodeState
from ssi.node.services.engine.lifecycle import UP, Phase
from ssi.node.services.engine.plan import START, STOP

_NO_LINE = Entry("", "", "service", "init", "")
_EARLY = Entry("", "", "service", "all", "")
_NO_LINKS = Links()


def lineage_of(unit: str) -> int:
    """Return the number of the lineage of a unit's processes."""
    return number_lineage("unit", unit)


def _find_line(state: State, unit: str) -> Entry:
    name = state.services.links.get(unit, _NO_LINKS).beside or unit
    stem = name.rpartition(".")[0]
    lines = [line for line in state.init.entries if line.action == "service"]
    for wanted in name, stem, f"{stem}.sh", stem.partition("@")[0], "*":
        if wanted == "*" and state.services.links.get(name, _NO_LINKS).is_early:
            return _EARLY
        for line in lines:
            if wanted in list_services(line.command):
                return line
    return _NO_LINE


def list_nodes(state: State, unit: str) -> list[int]:
    """Return the members that are to run `unit` whenever the unit runs."""
    view = state.view
    line = _NO_LINE if unit.endswith(".timer") else _find_line(state, unit)
    return [node for node in view.members if line.is_for(node, view.init_node)]


def runs_once(state: State, unit: str) -> bool:
    """Return whether no second node will run `unit` beside the first."""
    where = _find_line(state, unit).where
    return unit.endswith(".timer") or where == "init" or where.isdigit()


def is_ready(state: State, node: int) -> bool:
    """Return whether `node` has no entry of inittab.ssi left to wait for before its units start."""
    return state.init.has_waited(state.view, node, with_level=True)


def find_order(state: State, unit: str, node: int) -> Order:
    """Return what `node` is to do with `unit`."""
    init, line = state.init, _find_line(state, unit)
    is_up = state.view.state_of(node) is NodeState.UP and init.level and not init.is_going_down
    if not is_up or node not in list_nodes(state, unit):
        return STOP
    if order := state.services.orders.get(unit):
        return order if line.is_in(init.level) or order.level == init.level else STOP
    is_enabled = init.level in state.services.enabled.get(unit, "") and line is not _NO_LINE
    return START if is_enabled and line.is_in(init.level) else STOP


def find_report(state: State, unit: str, node: int) -> Report | None:
    """Return the last report of a living node about `unit`."""
    reports = state.services.list_reports(state.view, unit)
    return next((one for one in reports if one.node == node), None)


def _list_nearest(state: State, unit: str, node: int) -> list[int]:
    nodes = list_nodes(state, unit)
    return [node] if node in nodes else nodes


def is_starting(state: State, unit: str, node: int) -> bool:
    """Return whether `node` has a start of `unit` to do or to finish."""
    order, report = find_order(state, unit, node), find_report(state, unit, node)
    is_done = report and report.wanted and report.serial == order.serial and not report.pending
    return order.verb is not Verb.STOP and not is_done


def is_booting(state: State) -> bool:
    """Return whether a member has yet to start an enabled unit, or to run an entry of the boot."""
    units = state.services.enabled.keys() - state.services.orders.keys()
    return not state.init.level or any(
        not is_ready(state, node) or any(is_starting(state, unit, node) for unit in units)
        for node in state.view.members
    )


def _precedes(state: State, first: str, second: str) -> bool:
    """Return whether `first` starts before `second`. Before= and After= win over being early."""
    one, other = (state.services.links.get(name, _NO_LINKS) for name in (first, second))
    if second in one.before or first in other.after:
        return first != second
    return one.is_early and not (other.is_early or second in one.after or first in other.before)


def _list_earlier(state: State, unit: str) -> set[str]:
    return {name for name in state.services.links if _precedes(state, name, unit)}


def _list_later(state: State, unit: str) -> set[str]:
    return {name for name in state.services.links if _precedes(state, unit, name)}


def _is_blocked(unit: str, list_blockers: Callable[[str], Iterable[str]]) -> bool:
    """Return whether `unit` has to wait; in a cycle, a unit waits only for lower names."""

    def leads_back(first: str) -> bool:
        seen, left = {first}, [first]
        while left:
            new = set(list_blockers(left.pop())) - seen
            seen |= new
            left += new
        return unit in seen

    return any(other < unit or not leads_back(other) for other in list_blockers(unit))


def _is_stopping(state: State, unit: str) -> bool:
    reports = state.services.list_reports(state.view, unit)
    return any(one.holds and find_order(state, unit, one.node).verb is Verb.STOP for one in reports)


def must_wait_to_start(state: State, unit: str, node: int) -> bool:
    """Return whether an earlier unit is still starting, or a conflicting one still stopping."""
    for other in list_conflicting(state.services.links, [unit]):
        is_ordered = _precedes(state, other, unit) or _precedes(state, unit, other)
        if is_ordered and _is_stopping(state, other):
            return True
    # A script of the boot may start a unit, and the enabled units wait for that script.
    counted = state.services.links if is_ready(state, node) else state.services.orders
    return _is_blocked(
        unit,
        lambda name: (
            other
            for other in _list_earlier(state, name) & counted.keys()
            if any(is_starting(state, other, one) for one in _list_nearest(state, other, node))
        ),
    )


def must_wait_to_stop(state: State, unit: str) -> bool:
    """Return whether a unit that is ordered after `unit` is still stopping."""
    return _is_blocked(
        unit, lambda name: (one for one in _list_later(state, name) if _is_stopping(state, one))
    )


def list_orders(
    state: State, node: int, phases: Mapping[str, Phase], first_serial: int
) -> dict[str, Order]:
    """Return the orders that are due on `node`, whose units are in `phases`.

    An order after `first_serial` does not wait for the boot, whose scripts may wait for that order.
    """
    orders, has_booted = {}, is_ready(state, node)
    for name in sorted({*state.services.enabled, *state.services.orders, *phases}):
        order = find_order(state, name, node)
        if order.verb is not Verb.STOP:
            is_due = has_booted or order.serial > first_serial
        else:
            is_due = name in phases and not (phases[name] in UP and must_wait_to_stop(state, name))
        if is_due:
            orders[name] = order
    return orders


def find_failed_need(state: State, unit: str, node: int) -> str:
    """Return a unit that `unit` needs and waits for, and whose start has failed; or ""."""
    needs = _list_earlier(state, unit) & {*state.services.links.get(unit, _NO_LINKS).needs}
    for other in sorted(needs):
        reports = (find_report(state, other, one) for one in _list_nearest(state, other, node))
        if any(one and not one.ok and not one.holds for one in reports):
            return other
    return ""


def list_followers(state: State, units: Iterable[str]) -> set[str]:
    """Return the running units that stop or restart with `units`."""
    services, found = state.services, set(units)
    running = {one.name for one in services.list_reports(state.view) if one.holds}
    while new := {
        name for name in running - found if found & {*services.links.get(name, _NO_LINKS).follows}
    }:
        found |= new
    return found - set(units)

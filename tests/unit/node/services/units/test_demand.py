# SPDX-License-Identifier: GPL-2.0-or-later
"""Where units run, and which wait for which."""

from __future__ import annotations

from ssi.node.cluster.state.init import SetEntries
from ssi.node.cluster.state.inittab import parse_inittab
from ssi.node.cluster.state.runs import Active, Kind, Run, Verb
from ssi.node.cluster.state.services import Give, Reported, SetEnabled, SetLevel
from ssi.node.cluster.state.state import State
from ssi.node.cluster.state.units import Links
from ssi.node.cluster.state.view import Coming, Cordon, NodeState, SetCordon, SetState
from ssi.node.services.engine.plan import is_turn
from ssi.node.services.units import demand
from support.operations import apply_all

LINES = "rc:2345:service:*  # the others\nal:345:service@all:ssh\ntw:3:service@2:db\n"


class Members:
    """Three nodes with enabled units."""

    def __init__(self, text: str = LINES, **links: Links) -> None:
        self.state = State()
        for node in 1, 2, 3:
            self.apply(Coming(node, "boot", 1.0), SetState(node, "boot", NodeState.UP, 1.0, "test"))
        self.read(text)
        named = {f"{name.replace('_', '@')}.service": its for name, its in links.items()}
        self.apply(SetEnabled(dict.fromkeys(named, "2345"), named))

    def apply(self, *operations) -> None:
        self.state = apply_all(*operations, state=self.state)

    def read(self, text: str) -> None:
        self.apply(SetEntries(parse_inittab(text).entries, "3"))

    def kill(self, node: int) -> None:
        self.apply(SetState(node, "boot", NodeState.KCLEANUP, 2.0, "test"))

    def report(self, name: str, node: int, state: Active) -> None:
        serial = demand.find_order(self.state, f"{name}.service", node).serial
        report = Run(Kind.UNIT, f"{name}.service", node, "boot", state, serial, wanted=True)
        self.apply(Reported(report, once=True))

    def wanted(self, node: int) -> list[str]:
        names = sorted(self.state.units.links)
        orders = {name: demand.find_order(self.state, name, node) for name in names}
        return [name.partition(".")[0] for name in names if orders[name].verb is not Verb.STOP]


def test_units_run_where_a_line_says() -> None:
    members = Members(cron=Links(), ssh=Links(), db_main=Links())
    assert [members.wanted(node) for node in (1, 2, 3)] == [
        ["cron", "ssh"],
        ["db@main", "ssh"],
        ["ssh"],
    ]
    members.kill(1)
    assert members.wanted(2) == ["cron", "db@main", "ssh"]
    members.apply(SetLevel("2"))
    assert members.wanted(2) == ["cron"]


def test_an_early_unit_runs_on_each_node_before_the_others() -> None:
    members = Members(cron=Links(), firewall=Links(is_early=True), db=Links(is_early=True))
    assert [members.wanted(node) for node in (1, 2)] == [["cron", "firewall"], ["db", "firewall"]]
    members.report("db", 2, Active.ACTIVE)
    assert demand.must_wait_to_start(members.state, "cron.service", 1)
    members.report("firewall", 1, Active.ACTIVE)
    assert not demand.must_wait_to_start(members.state, "cron.service", 1)


def test_an_early_unit_waits_for_the_unit_that_it_names() -> None:
    members = Members(early=Links(after=("late.service",), is_early=True), late=Links())
    assert demand.must_wait_to_start(members.state, "early.service", 1)
    assert not demand.must_wait_to_start(members.state, "late.service", 1)


def test_without_a_line_only_an_order_starts_a_unit() -> None:
    members = Members("", cron=Links())
    assert members.wanted(1) == []
    members.apply(Give({"cron.service": Verb.START}, {}, "3"))
    assert (members.wanted(1), members.wanted(2)) == (["cron"], [])


def test_a_unit_waits_for_the_node_that_gives_it_up() -> None:
    members = Members(cron=Links())
    members.report("cron", 1, Active.ACTIVE)
    members.read(LINES.replace("service:*", "service@2:*"))
    members.report("cron", 2, Active.ACTIVATING)
    own = demand.find_run(members.state, "cron.service", 2)
    where = demand.find_where(members.state, "cron.service")
    assert not is_turn(members.state, own, where)
    members.kill(1)
    assert is_turn(members.state, own, where)


def test_a_job_that_has_ended_does_not_run_on_the_next_node() -> None:
    members = Members()
    names = "ended.service", "running.service"
    members.apply(Give(dict.fromkeys(names, Verb.START), dict.fromkeys(names, Links()), "3"))
    members.report("ended", 1, Active.INACTIVE)
    members.report("running", 1, Active.ACTIVATING)
    members.kill(1)
    assert members.wanted(2) == ["running"]


def test_a_cycle_blocks_no_start() -> None:
    members = Members(
        a=Links(after=("b.service",)), b=Links(after=("a.service", "db.service")), db=Links()
    )

    def waiting() -> list[bool]:
        return [demand.must_wait_to_start(members.state, f"{name}.service", 1) for name in "ab"]

    assert waiting() == [False, True]
    members.report("a", 1, Active.ACTIVE)
    assert waiting()[1]
    members.report("db", 2, Active.ACTIVE)
    assert not waiting()[1]


def test_a_cordoned_node_gets_only_the_service_of_a_socket_that_it_has():
    members = Members()
    links = dict.fromkeys(["mail.socket", "mail.service", "new.service", "done.service"], Links())
    links["job.service"] = Links(is_oneshot=True)
    members.apply(SetEnabled(dict.fromkeys(links, "2345"), links))
    members.apply(Reported(Run(Kind.UNIT, "mail.socket", 1, "boot", Active.ACTIVE), once=True))
    members.report("done", 1, Active.INACTIVE)
    members.apply(SetCordon(1, Cordon(), 2.0))
    assert [members.wanted(node) for node in (1, 2)] == [["done", "job", "mail", "mail"], ["new"]]
    members.report("new", 2, Active.ACTIVE)
    members.apply(SetCordon(2, Cordon(), 2.0))
    assert members.wanted(2) == ["new"]
    members.apply(SetCordon(2, Cordon(is_drained=True), 2.0))
    assert members.wanted(3) == ["new"]

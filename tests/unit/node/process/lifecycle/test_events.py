# SPDX-License-Identifier: GPL-2.0-or-later
"""Orders of events around descriptors, terminals and relatives, which the simulation lacks."""

from __future__ import annotations

from signal import SIGKILL

import pytest

from ssi.node.process.lifecycle import body, ghost, messages, peer
from ssi.node.process.lifecycle.effects import Do, Send, TellGhost
from ssi.node.process.lifecycle.orders import GhostOrder
from ssi.node.process.lifecycle.table import RecordTable
from ssi.node.process.lifecycle.users import Users

PID, EXITED = 40000, 7 << 8
BOOTS = {1: "a", 2: "b", 3: "c"}


class Recorded(RecordTable):
    def __init__(self, record):
        self.effects = []
        super().__init__(lambda _, effect: self.effects.append(effect))
        self.see(BOOTS)
        self.cell = self.add(record)

    def take(self, event, *args, **kwargs):
        """Return the effects of an event."""
        self.effects.clear()
        self.apply(self.cell, event, *args, **kwargs)
        return list(self.effects)

    def tell(self, event, *args):
        return [effect for effect in self.take(event, *args) if isinstance(effect, TellGhost)]

    def ask(self, event, *args):
        return [effect for effect in self.take(event, *args) if isinstance(effect, Send)]


def connect(**fields):
    table = Recorded(ghost.Ghost("id", PID, 2, 1, **fields))
    table.take(ghost.on_connect, 1)
    return table


def test_an_event_leaves_the_former_record_as_it_was():
    table = connect()
    before = table.cell.now
    table.take(ghost.on_status, EXITED)
    assert (before.status, table.cell.now.status) == (None, EXITED)


def test_a_cell_takes_no_field_of_its_record():
    with pytest.raises(AttributeError):
        connect().cell.status = EXITED


def test_the_close_of_its_only_descriptor_does_not_end_a_ghost():
    assert connect(adopted=True).tell(ghost.on_close, 2, 64) == [TellGhost(GhostOrder.CLOSE, 64)]


def test_a_fork_keeps_descriptors_until_their_last_user_has_ended():
    table = connect(users=Users(others=frozenset({(3, 1)})))
    report = messages.BodyChanged("id", EXITED, True)
    assert table.tell(ghost.on_body_change, 2, report, 0) == [
        TellGhost(GhostOrder.STATE, value=EXITED, size=1)
    ]
    table.take(ghost.on_fork, PID + 1, 2)
    assert (table.find(PID), table.find(PID + 1)) == (None, table.cell)
    assert not table.tell(ghost.on_body_change, 2, report, 0)
    assert not table.tell(ghost.on_users_end, 2)
    table.see({1: "a", 2: "b"})
    assert TellGhost(GhostOrder.STATE) in table.effects


@pytest.mark.parametrize("has_forked", [False, True])
def test_a_repeated_exit_report_can_say_that_the_last_user_has_ended(has_forked):
    """The body's ssid was killed before the answer. The next one sends no UsersEnded."""
    table = connect()
    table.tell(ghost.on_body_change, 2, messages.BodyChanged("id", EXITED, True), 0)
    if has_forked:
        table.take(ghost.on_fork, PID + 1, 2)
    table.take(ghost.on_body_change, 2, messages.BodyChanged("id", EXITED, False), -1)
    if not has_forked:
        table.take(ghost.on_fork, PID + 1, 2)
    assert TellGhost(GhostOrder.STATE) in table.effects


def test_a_ghost_ends_if_its_node_has_booted_again():
    table = connect()
    table.see({**BOOTS, 2: "later"})
    assert TellGhost(GhostOrder.STATE, value=SIGKILL) in table.effects


def test_a_placeholder_of_a_dead_node_ends_only_after_its_parents_restore():
    table = Recorded(ghost.on_claim(ghost.Ghost("id", PID, 9, 0), PID - 1, 9))
    assert table.tell(ghost.on_connect, 1) == [TellGhost(GhostOrder.STARTED)]
    assert Do.SEEK in table.take(ghost.on_arrived)
    (order,) = table.tell(ghost.on_sighting, 1, 1, messages.Sighting(messages.Clue.NONE))
    assert order.value == SIGKILL


def test_a_reaped_placeholder_is_reported_to_the_childs_node_and_to_its_home():
    table = connect(kind=ghost.GhostKind.CHILD_PROXY, parent=PID - 1, below=2)
    assert Do.AWAIT_REAPED in table.take(ghost.on_end)
    (first,) = table.ask(ghost.on_reaped, 3)
    (second,) = table.ask(ghost.on_answer, first, None)
    assert [first, second] == [Send(node, messages.ChildReaped(PID - 1, PID)) for node in (1, 2)]
    assert table.take(ghost.on_answer, second, None) == [Do.REMOVE]


@pytest.mark.parametrize("home", [2, 9], ids=["dies meanwhile", "has died before"])
def test_an_arriving_body_of_a_dead_home_hangs_up_when_it_runs(home):
    table = Recorded(body.Body("id", home, 1, body.BodyPhase.ARRIVING, tty=1))
    table.see({1: "a"})
    assert Do.HANG_UP not in table.effects + table.take(body.on_start, PID)
    assert Do.HANG_UP in table.take(body.on_begin, 1)


def test_one_request_reports_the_closes_and_the_end_of_an_exiting_body():
    table = Recorded(body.Body("id", 1, 1, body.BodyPhase.HERE, pid=PID, handles={0: 1, 1: 1}))
    assert not table.ask(body.on_close, 0, 2)
    assert not table.ask(body.on_status, EXITED)
    assert not table.ask(body.on_close, 1, 4)
    (send,) = table.ask(body.on_groups_reported)
    assert send.request == messages.BodyChanged("id", EXITED, False)
    assert table.take(body.on_answer, send, None) == [Do.RELEASE, Do.REMOVE]


def test_a_failed_return_leaves_the_children_their_descriptors():
    table = Recorded(body.Body("id", 1, 1, body.BodyPhase.OVER, handles={1: 1}))
    table.take(body.on_return, body.Body("id", 1, 2, body.BodyPhase.ARRIVING))
    table.take(body.on_drop)
    assert (table.get("id"), table.cell.now.serial) == (table.cell, 1)
    assert table.ask(body.on_close, 1, 2) == [Send(1, messages.DescriptorClosed("id", 1))]


@pytest.mark.parametrize(("opens", "closes"), [(2, 1), (1, 2)])
def test_a_repeated_open_or_close_counts_once(opens, closes):
    table = Recorded(body.Body("id", 1, 1, body.BodyPhase.OVER, handles={1: 1}))
    for _ in range(opens):
        assert not table.ask(body.on_open, 1, 2)
    for _ in range(closes):
        assert not table.ask(body.on_close, 1, 4)
    assert table.ask(body.on_close, 1, 6) == [Send(1, messages.DescriptorClosed("id", 1))]


def test_a_close_counts_once_however_many_are_repeated():
    table = Recorded(body.Body("id", 1, 1, body.BodyPhase.OVER, handles={1: 1001}))
    for request_number in 2 * list(range(1, 1001)):
        assert not table.ask(body.on_close, 1, request_number)
    table.ask(body.on_requests_finished, set(range(2, 1001)))
    assert table.cell.now.counted == (1,)
    assert table.cell.now.handles == {1: 1}


def test_a_group_that_its_home_has_forgotten_is_reported_again():
    """The home's question overtakes its answer, while the group has no member."""
    table = Recorded(peer.GroupPeer("1"))
    listings = table.cell.now.listings
    table.take(peer.on_list, [])
    table.take(peer.on_reported, [PID], listings)
    assert not table.cell.now.reported

# SPDX-License-Identifier: GPL-2.0-or-later
"""Each check of the soak test finds its violation, and passes what a fault admits."""

from __future__ import annotations

import pytest

from soak import checks
from soak.admission import ADMITS, CARRIED, DEATHS, add_cut_moves
from soak.history import FAILED, ODD, OK, REFUSED, WRONG, Beat, Fault, Operation
from soak.node.main import WORKLOADS

CRASH = Fault("crash", 2, 100, 120)
A, B, C = "<1.1-7-0>", "<1.1-7-1>", "<1.1-7-2>"


def at(moment, *values, workload="fifo", outcome=OK, **fields):
    return Operation(workload, "1.1", moment, moment + 1, outcome, values=values, **fields)


def finds(violations, text):
    (found,) = violations
    return text in found


def test_an_operation_survives_the_log():
    operation = at(1.5, A, B, text="ä\n", nodes=(1, 3), target=2)
    assert Operation.decode(operation.encode()) == operation


def test_each_workload_has_its_admitted_faults():
    assert WORKLOADS.keys() <= ADMITS.keys()


@pytest.mark.parametrize(
    ("failed", "fault"),
    [
        (at(90, outcome=FAILED), CRASH),
        (at(125, outcome=FAILED), CRASH),
        (at(110, outcome=FAILED, nodes=(1, 3)), CRASH),
        (at(110, outcome=FAILED, workload="append"), CRASH),
        (at(110, outcome=FAILED, workload="append"), Fault("stop", 2, 100)),
        *((at(110, outcome=FAILED), Fault(kind, 2, 100)) for kind in ("ssid", "pause", "loss")),
    ],
)
def test_a_failure_needs_a_fault_of_its_time_node_and_kind(failed, fault):
    assert finds(checks.check_outcomes([failed], [fault]), "no fault admits")


def test_admitted_failures_refusals_and_slow_operations_pass():
    operations = [
        at(110, outcome=FAILED),
        Operation("fifo", "1.1", 0, 500, FAILED),
        at(0, outcome=REFUSED),
        Operation("append", "1.1", 0, 5000),
        at(300, outcome=FAILED, workload="append"),
    ]
    assert not list(checks.check_outcomes(operations, [CRASH, Fault("stop", 1, 290)]))


def test_an_unexpected_refusal_needs_a_fault():
    texts = {110: f"{ODD}first", 200: f"{ODD}second", 300: "a limit"}
    refusals = [at(moment, outcome=REFUSED, text=text) for moment, text in texts.items()]
    assert finds(checks.check_refusals(refusals, [CRASH]), "second")


def test_no_fault_admits_a_wrong_result():
    assert finds(checks.check_outcomes([at(110, outcome=WRONG)], [CRASH]), "wrong result")


def test_a_killed_ssid_may_cost_the_server_only_while_the_server_moves():
    failed, killed = at(110, workload="address", outcome=FAILED), [Fault("ssid", 2, 100, 120)]
    for moved, count in (50, 1), (100, 0):
        faults = add_cut_moves(killed, [at(moved, workload="move")])
        assert len(list(checks.check_outcomes([failed], faults))) == count


@pytest.mark.parametrize(
    ("lines", "text"),
    [([B], "not in the file"), ([A, B, A], "2 times"), ([A, B[:-1]], "torn"), ([A, "\0"], "torn")],
)
def test_a_file_that_has_lost_doubled_or_torn_a_word(lines, text):
    assert finds(checks.check_stored([at(0, A)], lines), text)


def test_a_file_may_have_words_that_were_not_acknowledged():
    assert not list(checks.check_stored([at(0, A)], [B, A]))


def test_a_counter_may_skip_values_and_concurrent_increments_have_any_order():
    assert not list(checks.check_counter([at(0, "10"), at(0.5, "9"), at(9, "15")], [], ()))


@pytest.mark.parametrize(("value", "text"), [("10", "one value"), ("9", "went back")])
def test_only_a_counter_in_memory_may_be_set_back_and_only_by_its_faults(value, text):
    increments = [at(50, "10"), at(150, value)]
    assert finds(checks.check_counter(increments, [CRASH], ()), text)
    assert finds(checks.check_counter(increments, [Fault("ssid", 2, 100, 120)], DEATHS), text)
    assert finds(checks.check_counter(increments, [Fault("crash", 2, 10, 20)], DEATHS), text)
    assert not list(checks.check_counter(increments, [CRASH], DEATHS))


def receive(moment, word, target=3):
    return at(moment, word, workload="fifo-in", target=target)


SENT = at(50, A, B, target=3)


@pytest.mark.parametrize(("word", "text"), [(B, "twice"), (A, "overtaken")])
def test_a_word_is_doubled_or_overtaken_only_across_a_fault(word, text):
    assert finds(checks.check_receipts([SENT], [receive(51, B), receive(52, word)], [CRASH]), text)
    assert not list(checks.check_receipts([SENT], [receive(51, B), receive(110, word)], [CRASH]))


@pytest.mark.parametrize("receipt", [receive(110, A, target=2), receive(110, A[:-1])])
def test_a_word_that_is_torn_or_astray(receipt):
    assert finds(checks.check_receipts([SENT], [receipt], [CRASH]), "nobody sent")


def test_a_word_is_lost_only_if_a_fault_strikes_while_the_word_may_be_under_way():
    sends = [SENT, at(60, C, target=3)]
    assert finds(checks.check_delivered([SENT], [receive(51, A)], []), B)
    assert finds(checks.check_delivered(sends, [receive(51, A), receive(61, C)], [CRASH]), B)
    assert not list(checks.check_delivered(sends, [receive(51, A), receive(130, C)], [CRASH]))
    assert not list(checks.check_delivered([SENT], [receive(51, A), receive(5000, B)], []))


def test_the_checks_cover_each_counter_and_channel():
    operations = [at(0, "1", workload=name) for name in checks.COUNTERS] * 2
    operations += [at(0, A, workload=f"{name}-in") for name in checks.CHANNELS] * 2
    operations += [at(0, B, workload=name) for name in checks.CHANNELS]
    assert len(list(checks.check_operations(operations, []))) == 9
    assert len(list(checks.check_channels(operations, []))) == 4


def test_a_service_that_runs_twice_even_during_a_fault():
    beats = [Beat("old", 105), Beat("new", 106), Beat("old", 107)]
    assert finds(checks.check_service(beats, [CRASH], CARRIED), "at once")


def test_a_service_restarts_only_after_a_fault():
    assert not list(checks.check_service([Beat("old", 95), Beat("new", 110)], [CRASH], DEATHS))
    beats = [Beat("old", 130), Beat("new", 131)]
    assert finds(checks.check_service(beats, [CRASH], DEATHS), "without a fault")

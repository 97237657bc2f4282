# SPDX-License-Identifier: GPL-2.0-or-later
"""Requests and their typed answers, with and without an event loop."""

import asyncio
import io
import time

import pytest

from ssi.common.errors import Busy, NodeLost, ProtocolError, SsiError, TimedOut
from ssi.host.cluster.answers import NodesBooted
from ssi.host.cluster.client import asking
from ssi.host.cluster.connection import open_control
from ssi.host.cluster.requests import Add, AddOn, Fault, GetStatus
from support.scripted import make_row

UP = {"is": "phase", "node": 3, "phase": "ready"}


class Screen(io.StringIO):
    def isatty(self):
        return True


@pytest.fixture(params=["blocking", "below a loop", "async"])
def ask(request, scripted):
    async def block(*arguments):
        return asking.ask(*arguments)

    def ask(question, remarks=None):
        arguments = scripted.place, question, remarks or io.StringIO()
        if request.param == "blocking":
            return asking.ask(*arguments)
        return asyncio.run((asking.ask_async if request.param == "async" else block)(*arguments))

    return ask


@pytest.mark.parametrize(("kind", "end"), [(io.StringIO, "\n"), (Screen, "\r\n")])
def test_remarks_come_before_the_answer(scripted, ask, kind, end):
    events = {"is": "notice", "text": "full"}, UP | {"phase": "ring"}, {"is": "newer"}, UP
    scripted.answer("add-on", *events, nodes=[3], failed=[4], notes=[], cancelled=False)
    assert ask(AddOn([3, 4], host="far"), remarks := kind()) == NodesBooted([3], [], [4])
    assert remarks.getvalue() == f"ssi: full{end}node3 is up\n"
    assert scripted.requests == [
        {"do": "add-on", "nodes": [3, 4], "host": "far", "person": kind is Screen}
    ]


def test_the_status_of_the_first_version(scripted, ask):
    booting = make_row(2, state="ring", init_node=None)
    del booting["host"]
    scripted.answer("status", id=10001, started=1.5, nodes=[booting])
    status = ask(GetStatus())
    assert (status.running, status.ready, status.nodes[0].host) == ([2], [], "localhost")
    assert not any([status.paused, status.lost, status.published, status.owner])


def test_an_error_keeps_its_type_and_hint(scripted, ask):
    scripted.refuse("add", Busy("paused", hint="ssi resume"))
    with pytest.raises(Busy, match="paused") as caught:
        ask(Add([3]))
    assert caught.value.hint == "ssi resume"


def test_a_wrong_answer_is_refused(scripted, ask):
    scripted.answer("status", started=1, nodes=[make_row("1")])
    with pytest.raises(ProtocolError, match="'node'"):
        ask(GetStatus())


@pytest.mark.parametrize("last", [b"", b'{"is": "do'])
def test_the_supervisor_ends_before_its_answer(scripted, ask, last):
    scripted.scripts["status"] = lambda caller: caller.wfile.write(last)
    with pytest.raises(NodeLost, match="exited during the request"):
        ask(GetStatus())


def test_no_supervisor(scripted, ask):
    scripted.end()
    with pytest.raises(SsiError, match=r"10001 has no supervisor \(Connection refused") as caught:
        ask(GetStatus())
    assert caught.value.exit_status == 1


def test_events_do_not_prolong_a_timeout(scripted):
    def chatter(caller):
        while True:
            caller.send(UP)
            time.sleep(0.01)

    for script in chatter, lambda caller: caller.wait_gone():
        scripted.scripts["status"] = script
        with pytest.raises(TimedOut, match="did not answer"):
            asking.ask(scripted.place, GetStatus(), timeout_s=0.1)


def test_an_interrupted_client_waits_until_its_request_is_undone(scripted):
    class Interrupting(io.StringIO):
        def write(self, _):
            raise KeyboardInterrupt

    def boot(caller):
        caller.send(UP)
        caller.wait_gone()
        time.sleep(0.05)
        killed.append(3)

    killed = []
    scripted.scripts["add"] = boot
    with pytest.raises(KeyboardInterrupt):
        asking.ask(scripted.place, Add([3]), Interrupting())
    assert killed == [3]


def test_a_state_directory_too_deep_for_a_socket(scripted, empty_home):
    (deep := empty_home / ("deep" * 40)).symlink_to(scripted.place.state)
    with asking.Conversation(open_control(deep / "run/control")) as conversation:
        assert conversation.ask(GetStatus()).running == [1, 2]


def test_an_older_supervisor_lacks_a_request(scripted, ask):
    scripted.refuse("change-faults", ProtocolError("unknown request 'change-faults'"))
    with pytest.raises(ProtocolError, match="unknown request 'change-faults'") as caught:
        ask(Fault([]))
    assert "`ssi stop`" in str(caught.value.hint)

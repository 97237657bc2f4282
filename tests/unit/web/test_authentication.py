# SPDX-License-Identifier: GPL-2.0-or-later
"""Who may try the secret of `ssi web`, and how often."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import json
import socket
import threading

import pytest
from websockets import CloseCode, ConnectionClosed
from websockets.sync.client import connect

from ssi.common.errors import Denied
from ssi.web import server
from ssi.web.authentication import Authenticator

SECRET = "mole-hill-77"
HELLO = json.dumps({"secret": SECRET})


@pytest.fixture
def port(tmp_path, monkeypatch):
    """A server without a cluster: an admitted request that names no verb is a protocol error."""
    (tmp_path / "xterm").mkdir()
    monkeypatch.setattr(server, "STATIC", tmp_path)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        running = server.make_server(
            server.Website(None, Authenticator(SECRET, "password")), None, None
        )
        thread = threading.Thread(target=running.run, args=([listener],))
        thread.start()
        yield listener.getsockname()[1]
        running.should_exit = True
        thread.join()


def post(port, origin):
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as line:
        line.request("POST", "/action", HELLO, {"Origin": origin})
        return json.load(line.getresponse())["error"]


def open_channel(port, origin):
    with connect(f"ws://127.0.0.1:{port}/channel", origin=origin, proxy=None) as channel:
        channel.send(HELLO)
        return json.loads(channel.recv(60))["error"]


@pytest.mark.parametrize("ask", [post, open_channel])
def test_only_the_servers_own_page_may_try_the_secret(port, ask):
    assert ask(port, f"http://127.0.0.1:{port}") == "protocol"
    for origin in "http://example.org", "http://127.0.0.1:1", "null", "http://[":
        assert ask(port, origin) == "denied"


def test_the_server_does_not_collect_an_endless_message(port):
    with connect(f"ws://127.0.0.1:{port}/channel", proxy=None) as channel:
        with channel.send_context():
            channel.protocol.send_text(b"x" * (server.MAX_MESSAGE + 1), fin=False)
        with pytest.raises(ConnectionClosed) as closed:
            channel.recv(60)
    assert closed.value.rcvd.code == CloseCode.MESSAGE_TOO_BIG


def test_all_strangers_share_one_guess_and_do_not_delay_the_owner(monkeypatch):
    monkeypatch.setattr("ssi.web.authentication.GUESS_S", 3600)

    async def try_all():
        authenticator = Authenticator(SECRET, "password")
        await authenticator.admit("127.0.0.1", {"secret": SECRET})
        with pytest.raises(Denied):
            await authenticator.admit("127.0.0.2", {"secret": "guess"})
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(authenticator.admit("127.0.0.3", {"secret": "guess"}), 0.1)
        await asyncio.wait_for(authenticator.admit("127.0.0.1", {"secret": SECRET}), 60)

    asyncio.run(try_all())

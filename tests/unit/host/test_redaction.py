# SPDX-License-Identifier: GPL-2.0-or-later
"""What a bug report omits, and what it keeps."""

from __future__ import annotations

import base64

import pytest

from ssi.host.redaction import cut_session, redact

KEY = bytes(range(32))


@pytest.mark.parametrize(
    "text",
    [
        "cannot reach http://anna:hunter2@proxy:3128/debian",
        "https://anna:p@hunter2@mirror/debian",
        "PGPASSWORD=hunter2 psql",
        '{"password": "my hunter2", "user": "anna"}',
        "client_secret = hunter2",
        "redis-cli --password hunter2",
        "http://127.0.0.1:8000/?token=hunter2",
        "Authorization: Basic hunter2",
        '{"Authorization": "Bearer hunter2"}',
        "['psql', '--password', 'hunter2']",
        "gh --token hunter2",
        "token=1234-hunter2",
        "http://anna:my/hunter2@proxy",
        r"{\"password\": \"a\\\"hunter2\"}",
        "DB_PASS=hunter2",
        "MYSQL_PWD=hunter2",
        "-----BEGIN OPENSSH PRIVATE KEY-----\nhunter2\n-----END OPENSSH PRIVATE KEY-----",
        "-----BEGIN PRIVATE KEY-----\nhunter2",
    ],
)
def test_a_secret_is_removed(text):
    assert "hunter2" not in redact(text)


def test_a_clusters_key_is_removed():
    assert redact(f"{KEY.hex()} {base64.b64encode(KEY).decode()}", [KEY]) == "[removed] [removed]"


@pytest.mark.parametrize(
    "text",
    ["token: 2000", '"token_ms": 2000', "Token has not been received", "http://mirror/debian"],
)
def test_other_text_stays(text):
    assert redact(text) == text


@pytest.mark.parametrize(
    "session",
    [
        "hunter2\r\nPassword: \r\nLogin incorrect",
        "\r\nroot@db1:~# echo hunter2",
        "anna\r\n% hunter2",
    ],
)
def test_a_console_ends_at_its_first_session(session):
    kept = cut_session(f"dlm: Using TCP\r\nnode1 login: {session}\r\n")
    assert kept.startswith("dlm: Using TCP")
    assert "hunter2" not in kept


def test_a_console_without_a_session_is_complete():
    console = "node1 login: Kernel panic - not syncing\r\n"
    assert cut_session(console) == console

# SPDX-License-Identifier: GPL-2.0-or-later
"""Removes keys and passwords from the texts of a bug report."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterable

REMOVED = "[removed]"
SESSION_REMOVED = "[The rest is removed, because a user has logged in on this console.]\n"

_NAME = r"(?:pass(?:word|wd|phrase)|_pass\b|_pwd\b|secret|(?:api|access|private)[-_]?key)"
_QUOTE = r"""\\?["']"""
_IS = rf"(?:{_QUOTE})?[ \t]*[=:][ \t]*+"
_VALUE = rf"(?:{_QUOTE}.*|\S+)"
"""After a quotation mark, the rest of the line goes too, however the value is escaped."""
_PATTERNS = (
    r"(\w://)(?:[^\s/]+|[^\s/:]+:\S+)(?=@)",
    rf"({_NAME}\w*{_IS}){_VALUE}",
    rf"(--[\w-]{{0,40}}(?:{_NAME}|token)(?:{_QUOTE},[ \t]*+|[ \t]++)){_VALUE}",
    # corosync's token timeout is a number.
    rf"(token{_IS})(?!\d{{1,6}}(?![\w-])){_VALUE}",
    rf"(Authorization{_IS}).+",
    r"(-----BEGIN [A-Z ]*PRIVATE KEY-----)(?s:.*?)(?=-----END |\Z)",
)
"""Each pattern matches a secret and the text before it, which is its group and stays."""

_SESSION = re.compile(
    r"(?<=login: )(?:\S+\r?$|.*\s*Password:)|Password:|\w@[\w-]+:\S*[#$] ", re.MULTILINE
)
"""A user name after the login prompt, a password prompt, or a shell's prompt."""


def redact(text: str, keys: Iterable[bytes] = ()) -> str:
    """Return `text` without `keys`, and without whatever looks like a password or a key."""
    for key in keys:
        for form in key.hex(), base64.b64encode(key).decode():
            text = text.replace(form, REMOVED)
    for pattern in _PATTERNS:
        text = re.sub(pattern, rf"\1{REMOVED}", text, flags=re.IGNORECASE)
    return text


def cut_session(console: str) -> str:
    """Return a console's log up to the first login, after which it may show anything."""
    found = _SESSION.search(console)
    return f"{console[: found.start()]}\n{SESSION_REMOVED}" if found else console

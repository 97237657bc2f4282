# SPDX-License-Identifier: GPL-2.0-or-later
"""The first message each way: the sender's node, cluster and boot ID."""

from __future__ import annotations

import dataclasses

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Message

VERSION = 2
MAX_NAME = 64
MAX_VERSION = 2**31


@dataclasses.dataclass(frozen=True, slots=True)
class Hello:
    """An ssid's identity; `boot` is its node's boot ID."""

    cluster: str
    node: int
    boot: str

    def message(self) -> Message:
        """Return the hello as a message."""
        return {"is": "hello", "version": VERSION, **dataclasses.asdict(self)}


def parse_hello(message: Message) -> Hello:
    """Return the hello in `message`, or raise ProtocolError."""
    if message.get("is") == "refused":
        raise ProtocolError(f"the peer refuses us: {wire.get_text(message, 'why'):.200}")
    wire.get_word(message, "is", ("hello",))
    version = wire.get_int(message, "version", 0, MAX_VERSION)
    if version != VERSION:
        raise ProtocolError(f"the peer speaks version {version}, and we {VERSION}")
    texts = {key: wire.get_text(message, key) for key in ("cluster", "boot")}
    for key, text in texts.items():
        if not 0 < len(text) <= MAX_NAME:
            raise ProtocolError(f"field {key!r} has {len(text)} characters")
    return Hello(node=wire.get_int(message, "node", 1, MAX_NODE), **texts)

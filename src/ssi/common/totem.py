# SPDX-License-Identifier: GPL-2.0-or-later
"""The timeouts of corosync's ring, and the parsing and forging of its join messages.

The join is not a public interface of corosync (struct memb_join in exec/totemsrp.c). The build
fixes corosync's version, and tests/cluster/test_silence.py notices a change.
"""

from __future__ import annotations

import struct
from collections.abc import Collection

PORT = 905
"""corosync also binds the port below. Both are privileged: a user must not take the token."""

TOKEN_MS = 2000
"""The default token timeout."""
TOKEN_EACH_MS = 250
"""The token passes each node, and may wait for a CPU of the host at each."""

JOIN_PAUSE_US = 500
"""corosync repeats a join after this time multiplied by the square of the number of nodes."""
GATHER_SOCKET = "/run/ssi/joins.sock"
"""Gets a datagram for each join that a node's corosync multicasts, or omits during a pause."""

_JOIN = struct.Struct("<4sxIIIIIQ")
"""The kind; sender and receiver of the packet; sender, two list lengths and ring of the join."""
_KIND = struct.pack("<HBB", 0xC070, 3, 3)
"""The magic number, the protocol's version, and the type."""


def allow_running_s(token_ms: int) -> float:
    """Return how long a silent node may run without a join; a commit may take a token timeout."""
    return token_ms / 1000 + 1


def allow_waiting_s(token_ms: int) -> float:
    """Return how long the cluster waits for a missed node that the host does not run."""
    return max(30.0, 2 * allow_running_s(token_ms))


def find_joiner(packet: bytes) -> int | None:
    """Return the node that has sent a join; None for any other packet."""
    if len(packet) < _JOIN.size or not packet.startswith(_KIND):
        return None
    return int(_JOIN.unpack_from(packet)[1])


def find_pause_s(join: bytes) -> float:
    """Return how long the sender of a join waits before a repetition."""
    return float(_JOIN.unpack_from(join)[4] ** 2 * JOIN_PAUSE_US / 1e6)


def list_failed(join: bytes) -> list[int]:
    """Return the nodes that the sender of a join considers failed."""
    known, failed = _JOIN.unpack_from(join)[4:6]
    nodes = join[_JOIN.size + 4 * known :][: 4 * failed]
    return [int.from_bytes(nodes[at : at + 4], "little") for at in range(0, len(nodes), 4)]


def render_leave(receiver: int, ring: int, gone: Collection[int]) -> bytes:
    """Return the packet after which the corosync of `receiver` forms a ring without `gone`.

    A leave is a join in a packet without a sender. corosync takes failed nodes only from a member
    of its ring, so the join names the receiver itself. A corosync that has a later ring than `ring`
    ignores the packet, unless it is looking for a new ring.
    """
    return _render_join(receiver, ring, [receiver, *gone], gone)


def render_invitation(receiver: int, ring: int, nodes: Collection[int]) -> bytes:
    """Return the packet after which the corosync of `receiver` forms a ring with `nodes`."""
    return _render_join(receiver, ring, nodes, ())


def _render_join(receiver: int, ring: int, known: Collection[int], gone: Collection[int]) -> bytes:
    head = _JOIN.pack(_KIND, 0, 0, receiver, len(known), len(gone), ring)
    return head + struct.pack(f"<{len(known) + len(gone)}I", *known, *gone)

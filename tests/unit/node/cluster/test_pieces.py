# SPDX-License-Identifier: GPL-2.0-or-later
"""Long messages of the group."""

import pytest

from ssi.node.cluster.pieces import PIECE, Pieces, split


def make_message(length):
    return b"{" + b"+" * (length - 2) + b"\n"


@pytest.mark.parametrize("length", [2, PIECE - 1, PIECE, PIECE + 1, 20 * PIECE])
def test_the_pieces_of_two_senders_may_alternate(length):
    message, pieces = make_message(length), Pieces()
    found = [pieces.add(sender, piece) for piece in split(message) for sender in (1, 2)]
    assert found == [None] * (len(found) - 2) + [message, message]


def test_a_message_without_its_start_is_dropped_and_the_next_arrives():
    pieces = Pieces()
    first, *rest = split(make_message(3 * PIECE))
    pieces.add(1, first)
    pieces.clear()
    assert [pieces.add(1, piece) for piece in [*rest, b"{}\n"]] == [None, None, b"{}\n"]

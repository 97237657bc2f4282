# SPDX-License-Identifier: GPL-2.0-or-later
"""Which nodes use a ghost's descriptors."""

from __future__ import annotations

from dataclasses import replace

from ssi.common import wire
from ssi.node.process.lifecycle.users import Users


def test_a_descriptor_that_the_body_has_closed_is_unused():
    assert Users().close(2, 1).is_unused(1)
    assert not Users().close(2, 1).is_unused(2)


def test_a_descriptor_stays_open_until_body_and_children_have_closed_it():
    users = Users().move(2, 3, [1, 2]).close(3, 1).close(2, 2)
    assert not users.is_unused(1)
    assert not users.is_unused(2)
    assert users.close(2, 1).is_unused(1)
    assert users.close(3, 2).is_unused(2)


def test_children_use_descriptors_after_the_bodys_end():
    users = replace(Users().move(2, 3, [1]), ended=True)
    assert not users.gone
    assert users.close(2, 1).gone


def test_a_body_that_is_back_has_the_descriptors_that_it_had_left():
    users = Users().move(2, 3, [1]).close(3, 1).move(3, 2, [])
    assert not users.is_unused(1)
    assert users.close(2, 1).is_unused(1)


def test_the_next_ssid_knows_the_same():
    users = Users().move(2, 3, [1, 4]).close(3, 4)
    assert wire.load(Users, wire.decode(wire.encode(users))) == users

# SPDX-License-Identifier: GPL-2.0-or-later
"""The credentials of a process that has connected to ssid."""

from __future__ import annotations

import dataclasses
import os
import socket

import pytest

from ssi.common.errors import Denied
from ssi.node.base.caller import Caller
from ssi.node.base.capabilities import SECBIT_NOROOT, Capabilities
from ssi.node.base.peer import (
    Peer,
    infer_noroot,
    limit_to_peer,
    peek_real_ids,
    read_peer,
    read_peer_caller,
)

ALL = 0xFF


def make_caller(uid: int, sets: Capabilities) -> Caller:
    return Caller(7, (uid,) * 3, (uid,) * 3, (), sets)


def test_a_peer_is_identified() -> None:
    near, far = socket.socketpair()
    with near, far:
        near.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        far.send(b"x")
        caller = read_peer_caller(near, read_peer(near), peek_real_ids(near))
        assert near.recv(1) == b"x"
    assert (caller.pid, caller.uids) == (os.getpid(), os.getresuid())
    assert not caller.has_user_namespace


@pytest.mark.parametrize("ids", [(1000, 0, 0), (0, 1000, 0)])
def test_a_peer_that_has_changed_an_id_is_refused(ids: tuple[int, int, int]) -> None:
    same = (1000,) * 3
    for caller in Caller(7, ids, same, ()), Caller(7, same, ids, ()):
        with pytest.raises(Denied, match="has changed its user"):
            limit_to_peer(caller, Peer(7, 1000, 1000, ()), (1000, 1000))


def test_only_the_ids_that_the_kernel_has_recorded_count() -> None:
    caller = Caller(7, (1, 2, 0), (3, 4, 0), (0,), fs_ids=(0, 0))
    assert limit_to_peer(caller, Peer(7, 2, 4, (5,)), (1, 3)) == Caller(
        7, (1, 2, 2), (3, 4, 4), (5,)
    )


@pytest.mark.parametrize(
    ("uid", "securebits", "expected"), [(0, 0, 0b11), (0, SECBIT_NOROOT, 0b01), (1000, 0, 0b01)]
)
def test_only_ambient_capabilities_count_unless_an_exec_grants_all(
    uid: int, securebits: int, expected: int
) -> None:
    sets = Capabilities(0b11, 0b11, 0b01, 0b01, ALL, securebits)
    found = limit_to_peer(make_caller(uid, sets), Peer(7, uid, uid, ()), (uid, uid)).capabilities
    assert found == dataclasses.replace(sets, effective=expected, permitted=expected)


@pytest.mark.parametrize(
    ("uid", "permitted", "bounding", "expected"),
    [(0, ALL, ALL, 0), (0, 0, 0, 0), (0, 0, ALL, SECBIT_NOROOT), (1000, 0, ALL, 0)],
)
def test_noroot_shows_in_the_capabilities(
    uid: int, permitted: int, bounding: int, expected: int
) -> None:
    caller = make_caller(uid, Capabilities(permitted, permitted, bounding=bounding))
    assert infer_noroot(caller).capabilities.securebits & SECBIT_NOROOT == expected

# SPDX-License-Identifier: GPL-2.0-or-later
"""Registers: small values, the same on every member."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.common import wire
from ssi.common.errors import ProtocolError
from ssi.node.cluster.state.registers import (
    MAX_REGISTERS,
    MAX_VALUE,
    AddToRegister,
    DeleteRegister,
    Registers,
    SetRegister,
)
from ssi.node.cluster.state.view import View
from support.operations import transmit

names = st.from_regex(r"[A-Za-z0-9_./-]{1,64}", fullmatch=True)


def apply(registers: Registers, operation) -> Registers:
    return transmit(operation).apply(registers, View())


def test_set_add_delete() -> None:
    registers = apply(Registers(), SetRegister("a", "x y"))
    registers = apply(registers, AddToRegister("n", 5))
    registers = apply(registers, AddToRegister("n", -7))
    assert registers.values == {"a": "x y", "n": "-2"}
    assert apply(registers, AddToRegister("a", 1)) == registers, "a is no number"
    assert apply(registers, DeleteRegister("a")).values == {"n": "-2"}
    assert apply(registers, DeleteRegister("b")) == registers


def test_there_are_limits() -> None:
    registers = Registers()
    for number in range(MAX_REGISTERS + 1):
        registers = apply(registers, SetRegister(f"r{number}", ""))
    assert len(registers.values) == MAX_REGISTERS
    assert apply(registers, SetRegister("r0", "y")).values["r0"] == "y"
    too_long = "x" * (MAX_VALUE + 1)
    assert apply(registers, SetRegister("r0", too_long)) == registers


@pytest.mark.parametrize("name", ["", "a b", "é", "x" * 65, "a=b"])
def test_invalid_names_are_refused(name: str) -> None:
    with pytest.raises(ProtocolError):
        apply(Registers(), SetRegister(name, ""))


@given(st.dictionaries(names, st.text(max_size=20), max_size=20))
def test_registers_survive_a_round_trip(values: dict[str, str]) -> None:
    registers = Registers(values)
    assert Registers.load(wire.decode(wire.encode(registers.dump()))) == registers


@given(st.lists(st.integers(-(2**62), 2**62)))
def test_sums(amounts: list[int]) -> None:
    registers = apply(Registers(), AddToRegister("n", 0))
    total = 0
    for amount in amounts:
        registers = apply(registers, AddToRegister("n", amount))
        total += amount
        if abs(total) >= 10**19:
            return  # the value is no number any more, and so stays unchanged
    assert registers.values["n"] == str(total)

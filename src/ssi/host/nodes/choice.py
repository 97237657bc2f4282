# SPDX-License-Identifier: GPL-2.0-or-later
"""The user's choice of a driver. Every command loads this module, so it imports no driver."""

from __future__ import annotations

from ssi.common.errors import UsageError
from ssi.common.wire import Value

UML, QEMU = NAMES = "uml", "qemu"
AUTO, KVM, TCG = ACCELERATORS = "auto", "kvm", "tcg"


class DriverChoice(Value):
    """The user's choice of a driver, as it is stored and sent to remote hosts."""

    name: str = UML
    accelerator: str = AUTO


def parse_choice(name: str | None, accelerator: str | None) -> DriverChoice:
    """Return the choice for the values of `--driver` and `--accel`, or raise UsageError."""
    choice = DriverChoice(UML if name is None else name, accelerator or AUTO)
    if choice.name not in NAMES:
        raise UsageError(f"unknown driver {name!r}", hint=f"use {' or '.join(NAMES)}")
    if choice.accelerator not in ACCELERATORS:
        hint = f"use one of {', '.join(ACCELERATORS)}"
        raise UsageError(f"unknown accelerator {accelerator!r}", hint=hint)
    if choice.accelerator != AUTO and choice.name != QEMU:
        raise UsageError(
            f"the driver {choice.name} cannot use the accelerator {accelerator}",
            hint="add `--driver qemu`",
        )
    return choice

# SPDX-License-Identifier: GPL-2.0-or-later
"""Chooses the driver of virtual nodes. No other module imports a particular driver."""

from __future__ import annotations

from pathlib import Path

from ssi.common.errors import SsiError
from ssi.host.nodes.choice import QEMU, DriverChoice
from ssi.host.nodes.driver import Driver
from ssi.host.qemu.driver import QemuDriver
from ssi.host.uml.driver import UmlDriver

DEFAULT: Driver = UmlDriver()
"""The driver that runs on any host. It also runs the steps of a build."""

DRIVERS: tuple[Driver, ...] = DEFAULT, QemuDriver()


def make_driver(choice: DriverChoice) -> Driver:
    """Return the driver that the user has chosen."""
    return QemuDriver(choice.accelerator) if choice.name == QEMU else DEFAULT


def match_driver(kernel: Path) -> Driver | None:
    """Return the driver for a kernel's format, if there is one; raises OSError."""
    return next((driver for driver in DRIVERS if driver.is_kernel(kernel)), None)


def find_driver(kernel: Path) -> Driver:
    """Return the driver that boots a kernel, or raise SsiError."""
    hint = "build the images with `ssi build all`"
    try:
        if driver := match_driver(kernel):
            return driver
    except OSError as error:
        raise SsiError(f"kernel {kernel}: {error.strerror}", hint=hint) from error
    raise SsiError(f"{kernel} is not a kernel", hint=hint)

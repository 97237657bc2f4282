# SPDX-License-Identifier: GPL-2.0-or-later
"""Tests of real machines: `make test-all PART=machines`."""

from __future__ import annotations

import os
from pathlib import Path

import pytest


def pytest_collection_modifyitems(items):
    for item in items:
        if Path(__file__).parent in item.path.parents:
            item.add_marker(pytest.mark.timeout(3000))  # the first test builds the kernel
            item.add_marker(pytest.mark.skipif(os.getuid() != 0, reason="Debian's disk needs root"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """Show the consoles when a test fails."""
    report = yield
    for machine in getattr(item, "funcargs", {}).get("machines", ()) if report.failed else ():
        if machine.console.exists():
            said = machine.console.read_text(errors="replace")
            report.sections.append((f"console {machine.number}", said[-3000:]))
    return report

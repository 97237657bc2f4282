# SPDX-License-Identifier: GPL-2.0-or-later
"""The launcher compares ssid's text of the offsets with the kernel's, byte for byte."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ssi.node.base.timens import Offsets, parse_offsets

OWN = Path("/proc/self/timens_offsets")


@pytest.mark.skipif(not OWN.exists(), reason="this kernel has no time namespaces")
def test_the_text_is_the_kernels():
    assert parse_offsets(OWN.read_text()).render() == OWN.read_bytes()


@given(st.integers(-(10**17), 10**17), st.integers(-(10**17), 10**17))
def test_negative_offsets_have_positive_nanoseconds(monotonic, boottime):
    text = Offsets(monotonic, boottime).render().decode()
    assert parse_offsets(text) == (monotonic, boottime)
    assert all(0 <= int(line.split()[2]) < 10**9 for line in text.splitlines())

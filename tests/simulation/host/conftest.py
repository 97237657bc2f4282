# SPDX-License-Identifier: GPL-2.0-or-later
"""The simulated supervisor reads no real cluster's logs."""

import pytest


@pytest.fixture(autouse=True)
def own_state(monkeypatch, tmp_path):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))

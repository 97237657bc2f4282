# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs pytest as the user of the fixture `stranger`."""

import subprocess


def start_pytest(stranger, *words):
    return stranger.person.start(["pytest", *words], stdout=subprocess.PIPE, text=True)


def run_pytest(stranger, text, *words):
    (stranger.person.home / "test_it.py").write_text(text)
    return start_pytest(stranger, "test_it.py", *words).communicate()[0]

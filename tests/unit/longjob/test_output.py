# SPDX-License-Identifier: GPL-2.0-or-later
"""A shared file gets each line of a job once, wherever the job runner dies."""

import contextlib
import itertools
import os

import pytest

from ssi.longjob import output
from ssi.longjob.directory import JobDirectory


@pytest.mark.parametrize("last_sync", range(16))
def test_a_death_doubles_and_cuts_nothing(tmp_path, monkeypatch, last_sync):
    def sync(_):
        with shared.open("a") as file:
            file.write("other\n")
        if next(syncs) == last_sync:
            raise KeyboardInterrupt

    directory, shared, syncs = JobDirectory(tmp_path), tmp_path / "shared", itertools.count()
    directory.output.write_text("same\nsame\nthird\nfourth\n")
    monkeypatch.setattr(output, "PIECE", 8)
    monkeypatch.setattr(os, "fsync", sync)
    for size in 18, 18, None, None:
        with contextlib.suppress(KeyboardInterrupt):
            output.publish(directory, shared, size)
    lines = shared.read_text().splitlines()
    assert [line for line in lines if line != "other"] == ["same", "same", "third", "fourth"]
    assert lines.count("other") == next(syncs)

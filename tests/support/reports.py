# SPDX-License-Identifier: GPL-2.0-or-later
"""A build's report that keeps the notes."""

from __future__ import annotations

from ssi.host.build.options import Report


class Notes(Report):
    def __init__(self):
        self.lines = []

    def note(self, text):
        self.lines.append(text)

    def __contains__(self, words):
        return any(words in line for line in self.lines)

    def __repr__(self):
        return repr(self.lines)

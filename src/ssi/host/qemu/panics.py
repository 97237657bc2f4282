# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds a panic of an x86 kernel in the output of its console. This module does no I/O."""

from __future__ import annotations

import re

from ssi.host.nodes.backtrace import Frame

_PANIC = re.compile(r"Kernel panic - not syncing: ([^\r\n]*)")
_FRAME = re.compile(r"^(?:RIP: 0010:| )([\w.]+)\+0x([0-9a-f]+)/", re.MULTILINE)
"""Matches a stack frame, except one with a question mark, which is only a stale address."""


def find_panic(console: str) -> str:
    """Return the message of the last panic, or an empty string."""
    messages: list[str] = _PANIC.findall(console)
    return messages[-1] if messages else ""


def find_frames(console: str) -> list[Frame]:
    """Return the stack of the last panic, or of the oops that has caused it."""
    before, _, after = console.rpartition("Kernel panic")
    trace = after if "Call Trace:" in after else before.rpartition("Oops:")[2]
    frames = []
    for found in _FRAME.finditer(trace.partition("</TASK>")[0]):
        function, offset = found[1], int(found[2], 16)
        # A return address may belong to the line after the call.
        inside = offset if found[0].startswith("RIP") else offset - 1
        frames.append(Frame(f"{function}+{inside:#x}", f"{function}+{offset:#x}"))
    return frames

# SPDX-License-Identifier: GPL-2.0-or-later
"""The lines of the screen as urwid's markup. No fact depends on a colour."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ssi.monitor.listing import Choice, NodeGroup, NodeRow, ProcessRow
from ssi.monitor.tour import Page

Markup = Any

PALETTE = [
    # Name, foreground, background, and the look without colours.
    ("title", "white,bold", "dark blue", "standout"),
    ("head", "bold", "", "bold"),
    ("selected", "black", "dark cyan", "standout"),
    ("good", "dark green", "", ""),
    ("bad", "light red,bold", "", "bold"),
    ("away", "dark cyan", "", ""),
]

KEYS = "? help  q quit  m move  k signal  p pin  w why  / filter  s sort  t tree  T tour"

HELP = """\
Up, Down, PgUp, PgDn, Home, End select a process.
m  move the process to a node        /  filter: words, a PID, a user, node2
k  send the process a signal         s  sort by the next column
p  pin or unpin the process          t  show parents and children as a tree
w  say why the process cannot move   r  run a command, and show its output
a  add a node (host only)            N  show the next nodes of a large cluster
c  crash a node (host only)          T  begin or end the guided tour
q  quit                              ?  close this help
NODE runs a process, HOME started it. P behind the state means pinned."""

HOW = {
    "run": "Press r and type (or press Tab):",
    "signal": "Select the process with the arrow keys, and press k.",
    "move": "Select the process with the arrow keys, and press m.",
    "pin": "Select the process, and press p, then w.",
    "crash": "Press c.",
    "add": "The key a adds a node.",
}

_NODE = "{:8}{:8}{:>5} {:15} {:>9} {:>7} {:>7}  {}"
_PROCESS = "{:>7} {:>5} {:>4} {:8.8} {:2} {:>4} {:>7}  {}"
_BAR = 8
_WIDTH = 81
"""A narrow terminal, and the space that the last group of a line does not need."""


def render_nodes(rows: Sequence[NodeRow], first: int, height: int) -> Markup:
    """Return the table of nodes: `height` rows from row `first` on."""
    more = f"{len(rows)} nodes: N" if len(rows) > height else ""
    heads = "NODE", "STATE", "LOAD", "CPU", "MEMORY", "DISK", "NETWORK", more
    lines: list[Markup] = [("head", _NODE.format(*heads))]
    for row in rows[first : first + height]:
        note = ": ".join(filter(None, (row.host, row.note)))
        if row.usage:
            bar = f"[{'|' * round(row.usage.cpu * _BAR / 100):{_BAR}}] {row.usage.cpu:3}%"
            cells = f"{row.usage.loadavg:.2f}", bar, row.memory, row.disk, row.network, note
            lines.append("\n" + _NODE.format(f"node{row.node}", row.state, *cells))
        else:
            lines.append(("bad", f"\nnode{row.node:<4}{row.state:9}{note}"))
    return lines


def render_map(groups: Sequence[NodeGroup]) -> Markup:
    """Return all nodes of a large cluster, a character for each."""
    legend = "NODES  . idle, 1-9 tenths of CPU, Booting, Silent, Leaving, Down; N: details"
    markup: list[Markup] = [("head", legend)]
    left, right = max(len(one.name) for one in groups), max(len(one.rows) for one in groups)
    for index, group in enumerate(groups):
        is_first = index % max(1, _WIDTH // (left + right + 2)) == 0
        markup += "\n" if is_first else " ", f"{group.name:>{left}} "
        markup += map(_render_tile, group.rows)
        markup += " " * (right - len(group.rows))
    return markup


def _render_tile(row: NodeRow) -> Markup:
    if row.state == "up" and row.usage:
        return "good", ".123456789"[min(9, row.usage.cpu // 10)]
    return "bad", row.state[0].upper()


def render_heads(choice: Choice) -> Markup:
    """Return the heads of the processes' columns; * marks the column that sorts."""
    names = "PID", "NODE", "HOME", "USER", "S", "CPU", "MEMORY", "COMMAND"
    heads = _PROCESS.format(*(name + "*" * (name == choice.order.upper()) for name in names))
    return "head", heads + (f"  (filter: {choice.search})" if choice.search else "")


def render_process(row: ProcessRow) -> Markup:
    """Return the line of a process."""
    one = row.process
    branch = "  " * (row.depth - 1) + "`- " if row.depth else ""
    line = _PROCESS.format(
        one.pid, one.node, one.home, row.user, one.state + "P" * one.pinned, f"{one.cpu}%",
        row.memory, branch + one.command,
    )  # fmt: skip
    return "away" if one.node != one.home else None, line


def render_page(page: Page) -> Markup:
    """Return a step of the tour."""
    title = "head", f"{page.title}   (n next, b back, T end)\n"
    if page.lesson:
        return [title, ("good", "Done. "), page.lesson]
    command = [("head", f"\n  {page.command}")] if page.command else []
    return [title, f"{page.task} {HOW[page.how]}", *command]

# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive's state for people and for programs."""

from __future__ import annotations

import shlex

from ssi.common.wire import Message
from ssi.node.cluster.state.keepalive import Keepalive
from ssi.node.cluster.state.program import KeptProgram
from ssi.node.cluster.state.slots import ENDS, Slot, SlotState
from ssi.node.cluster.state.view import View

HEADS = ("SLOT", "STATE", "NODE", "PID", "ERRORS", "PROGRAM")


def show_state(slot: Slot, view: View) -> str:
    """Return a slot's state as `spawndaemon -L` shows it."""
    state = slot.state_in(view)
    return (SlotState.SHUTDOWN if state in ENDS else state).value


def list_rows(keepalive: Keepalive, view: View) -> list[tuple[object, ...]]:
    """Return the table's rows, with HEADS above them."""
    rows: list[tuple[object, ...]] = []
    for slot in keepalive.slots:
        program = keepalive.program_of(slot)
        command = shlex.join((program.path, *program.args))
        where = slot.node if slot.is_held(view) else "-"
        text = f"{command}  (group {program.group})" if program.group else command
        rows.append(
            (
                slot.number,
                show_state(slot, view),
                where,
                slot.pid or "-",
                f"{slot.errors}/{program.max_errors}",
                text,
            )
        )
    return rows


def dump_slot(slot: Slot, program: KeptProgram, view: View) -> Message:
    """Return all that is known of an instance."""
    held = slot.is_held(view)
    return {
        "slot": slot.number,
        "state": show_state(slot, view),
        "node": slot.node if held else None,
        "pid": slot.pid if held and slot.pid else None,
        "path": program.path,
        "args": list(program.args),
        "user": program.user,
        "group": program.group or None,
        "critical": program.critical,
        "floats": program.floats,
        "errors": slot.errors,
        "error_limit": program.max_errors,
        "started": slot.started or None,
        "first_died": slot.first_died or None,
        "last_died": slot.last_died or None,
    }

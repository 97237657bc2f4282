# SPDX-License-Identifier: GPL-2.0-or-later
"""The whole replicated state, and its operations."""

from __future__ import annotations

import dataclasses

from ssi.common import wire
from ssi.common.wire import Message
from ssi.node.state.addresses import Addresses
from ssi.node.state.init import Init
from ssi.node.state.keepalive import Keepalive
from ssi.node.state.listeners import Listeners
from ssi.node.state.mirror import Mirror
from ssi.node.state.objects import Objects
from ssi.node.state.registers import Registers
from ssi.node.state.replica import Machine
from ssi.node.state.services import Services
from ssi.node.state.timeline import Timeline
from ssi.node.state.view import View


@dataclasses.dataclass(frozen=True, slots=True)
class State:
    """The replicated state."""

    view: View = dataclasses.field(default_factory=View)
    init: Init = dataclasses.field(default_factory=Init)
    registers: Registers = dataclasses.field(default_factory=Registers)
    objects: Objects = dataclasses.field(default_factory=Objects)
    services: Services = dataclasses.field(default_factory=Services)
    keepalive: Keepalive = dataclasses.field(default_factory=Keepalive)
    listeners: Listeners = dataclasses.field(default_factory=Listeners)
    addresses: Addresses = dataclasses.field(default_factory=Addresses)
    mirror: Mirror = dataclasses.field(default_factory=Mirror)
    timeline: Timeline = dataclasses.field(default_factory=Timeline)


ALONE = ("view", "registers")
"""Parts whose operations need to know nothing else."""


def _apply(state: State, _: int, operation: Message) -> State:
    part = wire.get_word(operation, "on", [field.name for field in dataclasses.fields(state)])
    known = () if part in ALONE else (state.view,)
    changed = getattr(state, part).apply(operation, *known)
    parts = {part: changed}
    if part == "view":
        parts["timeline"] = state.timeline.follow_view(state.view, changed)
    elif part == "keepalive":
        parts["timeline"] = state.timeline.follow_keepalive(state.keepalive, changed, state.view)
    return dataclasses.replace(state, **parts)


MACHINE = Machine(State, State(), _apply)

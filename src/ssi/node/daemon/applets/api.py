# SPDX-License-Identifier: GPL-2.0-or-later
"""The applets of libssi and ssi.api: lines of a key, a space and a value.

docs/internals/protocol.md names every key. A record ends with an empty line.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from ssi.common.addresses import node_address
from ssi.common.errors import UsageError
from ssi.common.nodes import MAX_NODE, parse_node
from ssi.node.cluster.cluster import Cluster
from ssi.node.cluster.state.view import Transition, View
from ssi.node.daemon.applets.query import change_state
from ssi.node.userland.local import Applet, LocalServer, Output, Request

MAX_DIGITS = 19
"""As many digits as surely fit into 64 bits."""


def render_record(fields: Iterable[tuple[str, object]]) -> str:
    """Return a record; a value has no line end and no blanks in a row."""
    return "".join(f"{key} {' '.join(str(value).split())}\n" for key, value in fields) + "\n"


def _of_transition(transition: Transition) -> list[tuple[str, object]]:
    return [
        ("transition", transition.number), ("time_us", int(transition.time * 1_000_000)),
        ("view", transition.view), ("node", transition.node), ("was", transition.was),
        ("now", transition.now), ("cause", transition.cause),
    ]  # fmt: skip


def _of_node(view: View, node: int) -> list[tuple[str, object]]:
    # The last transition repeats the key "node", with the same meaning.
    last = view.last_of(node)
    return [
        ("node", node), ("state", view.state_of(node)),
        ("member", int(node in view.members)), ("address", node_address(node)),
        *(_of_transition(last) if last else ()),
    ]  # fmt: skip


def _take_args(request: Request, *names: str) -> tuple[str, ...]:
    """Return the arguments behind the applet's name: as many as there are `names`."""
    args = request.argv[1:]
    if len(args) != len(names):
        raise UsageError(f"wants {' '.join(names) or 'no words'}")
    return args


def _make_applet(render: Callable[..., str], names: Sequence[str]) -> Applet:
    """Return an applet that passes its arguments to `render` and writes the result."""

    async def run(request: Request, output: Output) -> int:
        await output.write(render(*_take_args(request, *names)))
        return 0

    return run


def _parse_number(text: str) -> int:
    if not (text.isascii() and text.isdigit() and len(text) <= MAX_DIGITS):
        raise UsageError(f"{text!r} is no number of a transition")
    return int(text)


WHICH: dict[str, tuple[int, Callable[[int, int], bool]]] = {
    # The first (0) or the last (-1) of the transitions whose number matches.
    "this": (0, lambda number, given: number == given),
    "next": (0, lambda number, given: number > given),
    "prev": (-1, lambda number, given: number < given),
    "first": (0, lambda _number, _given: True),
    "last": (-1, lambda _number, _given: True),
}


class Api:
    """The applets named api-..."""

    def __init__(self, name: str, cluster: Cluster) -> None:
        """`name` is the cluster's name."""
        self._name = name
        self._cluster = cluster

    def register(self, server: LocalServer) -> None:
        """Register the applets with `server`."""
        for name, render, *args in (
            ("api-cluster", self.render_cluster),
            ("api-membership", self.render_membership),
            ("api-node", self.render_node, "NODE"),
            ("api-nodes", self.render_nodes),
            ("api-transition", self.render_transition, "AFTER"),
            ("api-detailedtransition", self.render_detailed_transition, "WHICH", "NUMBER"),
        ):
            server.serve(name, _make_applet(render, args))
        server.serve("api-setstate", self.set_state)
        server.serve("api-events", self.events)

    @property
    def _view(self) -> View:
        return self._cluster.state.view

    def render_cluster(self) -> str:
        """Return the facts about the cluster as a whole."""
        view = self._view
        return render_record([
            ("name", self._name), ("node", self._cluster.node), ("max_nodes", MAX_NODE),
            ("view", view.number), ("init_node", view.init_node or 0), ("transition", view.last),
        ])  # fmt: skip

    def render_membership(self) -> str:
        """Return which nodes are members and which are up."""
        view = self._view
        return render_record([
            ("transition", view.last), ("view", view.number),
            *((key, node) for key in ("member", "up") for node in view.members),
        ])  # fmt: skip

    def render_node(self, node: str) -> str:
        """Describe one node."""
        return render_record(_of_node(self._view, parse_node(node)))

    def render_nodes(self) -> str:
        """Describe each node that is or was up."""
        view = self._view
        return "".join(render_record(_of_node(view, node)) for node in sorted(view.nodes))

    def render_transition(self, after: str) -> str:
        """Return the next simple transition after number `after`, if there is any."""
        found = self._since(_parse_number(after), simple=True)
        return render_record(_of_transition(found[0])) if found else ""

    def _since(self, after: int, *, simple: bool) -> list[Transition]:
        """Return the transitions after number `after`; with `simple` only simple transitions."""
        return [
            each for each in self._view.transitions
            if each.number > after and (each.is_simple or not simple)
        ]  # fmt: skip

    def render_detailed_transition(self, which: str, given: str) -> str:
        """Return the transition that `which` selects relative to number `given`, if any."""
        number = _parse_number(given)
        if which not in WHICH:
            raise UsageError(f"{which!r} is none of {', '.join(WHICH)}")
        end, is_right = WHICH[which]
        found = [each for each in self._view.transitions if is_right(each.number, number)]
        return render_record(_of_transition(found[end])) if found else ""

    async def set_state(self, request: Request, output: Output) -> int:  # noqa: ARG002
        """Change a node's state."""
        node, state = _take_args(request, "NODE", "STATE")
        await change_state(self._cluster, request.uid, node, state, "clusternode_setinfo")
        return 0

    async def events(self, request: Request, output: Output) -> int:
        """Write the simple transitions after SINCE, or `all` transitions, until the caller goes."""
        since, kind = _take_args(request, "SINCE", "KIND")
        if kind not in {"simple", "all"}:
            raise UsageError(f"{kind!r} is none of simple, all")
        seen = _parse_number(since)

        def has_more() -> bool:
            return self._view.last > seen

        while True:
            await self._cluster.changes.wait_for(has_more)
            news = self._since(seen, simple=kind == "simple")
            seen = self._view.last
            for transition in news:
                # One write, so one frame: cluster_events_read reads a frame and keeps nothing.
                await output.write(render_record(_of_transition(transition)))

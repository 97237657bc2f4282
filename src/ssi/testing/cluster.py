# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster that lasts for a `with` block."""

from __future__ import annotations

import contextlib
import dataclasses
import io
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, ClassVar, Self

from ssi.common.errors import NodeLost, TimedOut, UsageError
from ssi.common.logline import now_us, render_time
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.adding import add_nodes
from ssi.host.cluster.client.asking import Conversation, reach_running
from ssi.host.cluster.client.job import Job, render_tail
from ssi.host.cluster.faults import parse_fault
from ssi.host.cluster.requests import A, Answered, Disown, Fault, GetStatus, Remove
from ssi.host.cluster.spec import ClusterPlace, require_kept, require_running
from ssi.host.paths import TOP, name_directories, using_directories
from ssi.testing.errors import check_status, failing_as
from ssi.testing.node import Node

DATA = "1G"


def _number(node: Node | int) -> int:
    return node if isinstance(node, int) else node.number


def _spell_amount(amount: int | str | None) -> str | None:
    return None if amount is None else str(amount)


def _name_pair(nodes: Sequence[Node]) -> list[str]:
    return [str(_number(node)) for node in nodes] or ["all"]


class Cluster:
    """A new cluster. It ends with the block, or else with this process, and leaves nothing."""

    running: ClassVar[list[Cluster]] = []
    """The clusters of this process."""
    on_failure: ClassVar[list[Callable[[Cluster], None]]] = []
    """Each is called before a cluster ends whose block has raised an error."""

    def __init__(  # noqa: PLR0913
        self,
        nodes: int | None = None,
        *,
        memory: int | str | None = None,
        data: int | str | None = None,
        volumes: Sequence[str] = (),
        ports: Sequence[str] = (),
        file: str | os.PathLike[str] | None = None,
        wait: bool = False,
        options: Sequence[str] = (),
    ) -> None:
        """The arguments are options of `ssi start`, and win over `file`, by default ./ssi.toml.

        Sizes are in MiB or have a unit. `data` is 1G by default; `options` has further words.
        """
        # Each pytest loads this file.
        from ssi.host.cluster.client.options import StartOptions  # noqa: PLC0415
        from ssi.host.project import NAME, read_project  # noqa: PLC0415

        project = Path(file or NAME)
        if data is None and not (project.exists() and "data" in read_project(project).options):
            data = DATA
        self._options = StartOptions(
            nodes=_spell_amount(nodes),
            memory=_spell_amount(memory),
            data=_spell_amount(data),
            file=None if file is None else Path(file),
            volume=[*map(str, volumes)],
            publish=[*map(str, ports)],
            new=True,
        )
        self._words = [*map(os.fspath, options)]
        self._waits = wait
        self.number = 0
        """The cluster's number, for `ssi … -c NUMBER`."""
        self.nodes: list[Node] = []
        """The nodes of the start and those booted later, also while they are down."""
        self.jobs: list[Job] = []
        self._events: list[str] = []
        self._is_kept = False
        self._directories = name_directories()
        """Those of the start: a test may change HOME while the cluster runs."""

    @contextlib.contextmanager
    def _calling(self, verb: str) -> Iterator[io.StringIO]:
        """Let the client do the work of ``ssi VERB`` in the block; yields a stream for remarks."""
        __tracebackhide__ = True
        with using_directories(self._directories), failing_as(verb) as remarks:
            yield remarks

    # -- the cluster's life ----------------------------------------------------------------------

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        if self.number:
            raise RuntimeError("a Cluster starts only once")
        self._directories = name_directories()
        self.number, numbers = self._start()
        self.nodes = [self.node(number) for number in numbers]
        self.running.append(self)
        with contextlib.ExitStack() as undo:
            undo.push(self)
            if self._waits:
                self.wait_for_services()
            undo.pop_all()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            if error and not isinstance(error, KeyboardInterrupt | GeneratorExit):
                for callback in self.on_failure:
                    callback(self)
        finally:
            if not self._is_kept:
                self._discard()
            self.running.remove(self)
            for job in self.jobs:
                job.hang_up()

    def _start(self) -> tuple[int, list[int]]:
        """Return the new cluster's number and its nodes."""
        __tracebackhide__ = True
        from ssi.host.cluster.client import audience, starting, windows  # noqa: PLC0415 - as above

        with self._calling("start") as remarks:
            options = dataclasses.replace(self._options, owner=os.getpid()).with_words(self._words)
            started = starting.start_cluster(options, audience.Audience(remarks))
        check_status("start", 0 if started.is_whole else 1, remarks.getvalue())
        windows.open_windows(started.place.id, started.nodes, options.console, remarks)
        return started.place.id, started.nodes

    def _discard(self) -> None:
        from ssi.host.cluster.client import leftovers  # noqa: PLC0415 - as above

        try:
            with self._calling("clean"):
                leftovers.discard_cluster(self._place)
        except TimedOut as error:
            raise TimeoutError(str(error)) from None

    def keep(self) -> None:
        """Let the cluster and its jobs run on after the block and after this process."""
        self._is_kept = True
        with contextlib.suppress(NodeLost):
            self._ask(Disown())

    @property
    def directory(self) -> Path:
        """The host's directory with the cluster's disks and logs."""
        with using_directories(self._directories):
            return self._place.state

    @property
    def _place(self) -> ClusterPlace:
        return ClusterPlace(self.number)

    @property
    def control(self) -> Path:
        """The supervisor's socket."""
        if self not in self.running and not self._is_kept:
            raise NodeLost("the cluster runs only inside its `with` block")
        return self.directory / "run/control"

    def command(self, *words: str) -> str:
        """Run ``ssi WORDS`` on the host, and return its output; raises SsiError."""
        __tracebackhide__ = True
        script = TOP / "bin/ssi"
        program = [str(script)] if script.exists() else [sys.executable, "-P", "-m", "ssi"]
        environment = {
            **os.environ,
            **self._directories,
            # The Debian package has its libraries beside TOP.
            "PYTHONPATH": f"{TOP / 'src'}{os.pathsep}{TOP.parent}",
        }
        # In a group of its own, the command gets one SIGINT at Ctrl-C, and has time to clean up.
        with subprocess.Popen(
            [*program, *words],
            env=environment,
            process_group=0,
            text=True,
            errors="replace",
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        ) as process:
            try:
                output, errors = process.communicate()
            except BaseException:
                process.send_signal(signal.SIGINT)
                process.communicate()
                raise
        check_status(words[0], process.returncode, errors)
        return output

    def _ask(self, request: Answered[A]) -> A:
        with Conversation(reach_running(self.control), io.StringIO()) as conversation:
            return conversation.ask(request)

    # -- nodes -----------------------------------------------------------------------------------

    def node(self, number: int) -> Node:
        """Return the node with this number, from 1; it need not be up."""
        return Node(self, number)

    def status(self) -> dict[int, dict[str, Any]]:
        """Return the nodes that run, by their numbers, as `ssi ls --json` describes them."""
        return {row.node: dataclasses.asdict(row) for row in self._ask(GetStatus()).nodes}

    def crash(self, *nodes: Node | int) -> None:
        """Cut the power of these nodes at once. The cluster may be left without any node."""
        self._ask(Remove(numbers := [*map(_number, nodes)], stays=True))
        self._note("crash", *numbers)

    def boot(self, *nodes: Node | int) -> None:
        """Boot these nodes at once; return when they are up."""
        numbers = [*map(_number, nodes)]
        with self._calling("add") as remarks:
            if not (wanted := sorted({parse_node(str(number)) for number in numbers})):
                raise UsageError("no node is named", hint="say for example `4 5` or `4-6`")
            booted = add_nodes(require_running(self._place), wanted, remarks=remarks)
        check_status("add", 1 if booted.failed else 0, remarks.getvalue())
        self.nodes += [node for node in map(self.node, numbers) if node not in self.nodes]
        self._note("boot", *numbers)

    def wait_for_services(self) -> None:
        """Wait until the enabled services have started; raises CommandFailed if one has failed."""
        script = "systemctl is-system-running --wait || ! systemctl --failed"
        self.node(min(self.status())).run("sh", "-c", script)

    def install(self, *packages: str, node: Node | None = None) -> None:
        """Install Debian's packages for all nodes. The packages of ssi.toml are cached instead."""
        from ssi.host.cluster.client import installing  # noqa: PLC0415 - as above

        number = node.number if node else min(self.status())
        installing.install_packages(self.control, number, packages)

    def snapshot(self, name: str) -> None:
        """Save the root and the data disks."""
        from ssi.host.cluster.client import snapshots  # noqa: PLC0415 - as above

        with self._calling("snapshot") as remarks:
            snapshots.save(require_kept(self._place), name, remarks)

    def restore(self, name: str) -> None:
        """Boot the nodes of the start, and added ones that run, from a snapshot.

        All jobs and faults end.
        """
        from ssi.host.cluster.client import audience, restarting, snapshots  # noqa: PLC0415

        is_whole = True
        with self._calling("snapshot") as remarks:
            place = require_kept(self._place)
            if before := snapshots.restore(place, name, remarks):
                is_whole = restarting.restart_cluster(place, before, audience.Audience(remarks))
        check_status("snapshot", 0 if is_whole else 1, remarks.getvalue())
        self._note("restore", name)

    # -- faults ----------------------------------------------------------------------------------

    def partition(self, *groups: Iterable[Node]) -> AbstractContextManager[None]:
        """Split the test network during the block; the nodes in no group are one more group."""
        sides = (",".join(str(_number(node)) for node in group) for group in groups)
        return self.fault("partition", *sides)

    def cut(self, sender: Node, receiver: Node) -> AbstractContextManager[None]:
        """Lose all packets from `sender` to `receiver` during the block, but none back."""
        return self.fault("cut", *_name_pair([sender, receiver]))

    def drop(self, *pair: Node, percent: float) -> AbstractContextManager[None]:
        """Lose some of the packets between two nodes, or between all, during the block."""
        return self.fault("drop", *_name_pair(pair), f"{round(percent, 4):g}%")

    def delay(self, *pair: Node, seconds: float, jitter: float = 0) -> AbstractContextManager[None]:
        """Delay each packet between two nodes, or between all, during the block."""
        delay = f"{round(seconds * 1000, 3):g}ms±{round(jitter * 1000, 3):g}ms"
        return self.fault("delay", *_name_pair(pair), delay)

    @contextlib.contextmanager
    def fault(self, *words: str) -> Iterator[None]:
        """Have the fault ``ssi fault WORDS`` during the block. Blocks may nest and overlap."""
        block = os.urandom(8).hex()
        self._ask(Fault([parse_fault(words)], block))
        self._note(*words)
        try:
            yield
        finally:
            self._ask(Fault([], block))
            self._note("end of", *words)

    def _note(self, *words: object) -> None:
        now = render_time(now_us())
        self._events.append(" ".join(map(str, (now, *words))))

    def report(self) -> dict[str, str]:
        """Return the faults with their times, the jobs' last output, and the last of each log."""
        jobs = (
            f"{job} ({'runs' if job.returncode is None else f'status {job.returncode}'})"
            + render_tail(job.stdout, job.stderr)
            for job in self.jobs
        )
        logs = (
            log.stem + render_tail(log.read_text(errors="replace"))
            for log in sorted(self.directory.glob("log/*.log"))
        )
        parts = {"faults": self._events, "jobs": jobs, "logs": logs}
        return {name: "\n".join(lines) or "none" for name, lines in parts.items()}

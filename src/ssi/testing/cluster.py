# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster that lasts for a `with` block."""

from __future__ import annotations

import contextlib
import dataclasses
import io
import json
import os
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any, ClassVar, Self

from ssi.common.errors import NodeLost, SsiError, UsageError
from ssi.common.logline import now_us, render_time
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.adding import add_nodes
from ssi.host.cluster.client.asking import Conversation
from ssi.host.cluster.faults import parse_fault
from ssi.host.cluster.requests import A, Answered, Discard, Disown, Fault, Remove, Status
from ssi.host.cluster.spec import ClusterPlace, require_kept, require_running
from ssi.host.disk import try_lock
from ssi.host.paths import TOP, cache_dir, state_dir
from ssi.host.scripts import read_script_beside
from ssi.testing.errors import check_status, failing_as, reach_running
from ssi.testing.job import Job, render_tail
from ssi.testing.node import Node
from ssi.testing.waiting import wait_until

DATA = "1G"


def _number(node: Node | int) -> int:
    return node if isinstance(node, int) else node.number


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
        from ssi.host.project import NAME, read_project  # noqa: PLC0415 - each pytest loads this file

        project = Path(file or NAME)
        if data is None and not (project.exists() and "data" in read_project(project).options):
            data = DATA
        given = [("memory", memory), ("data", data), ("file", file)]
        given += [*(("volume", one) for one in volumes), *(("publish", one) for one in ports)]
        self._words = [] if nodes is None else [str(nodes)]
        self._words += [f"--{name}={value}" for name, value in given if value is not None]
        self._words += options
        self._waits = wait
        self.number = 0
        """The cluster's number, for `ssi … -c NUMBER`."""
        self.nodes: list[Node] = []
        """The nodes of the start and those booted later, also while they are down."""
        self.jobs: list[Job] = []
        self._events: list[str] = []
        self._is_kept = False
        self._note_directories()

    def _note_directories(self) -> None:
        """A test may change HOME while the cluster runs."""
        self._state, self._cache = state_dir(), cache_dir()

    # -- the cluster's life ----------------------------------------------------------------------

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        if self.number:
            raise RuntimeError("a Cluster starts only once")
        self._note_directories()
        # A start may build, and may adopt all orphans of its process: that must not be the test's.
        always = "--new", "--console=none", "--json", f"--owner={os.getpid()}"
        started = json.loads(self.command("start", *always, *self._words))
        self.number = started["id"]
        self.nodes = [self.node(number) for number in started["nodes"]]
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

    def _discard(self) -> None:
        with contextlib.suppress(FileNotFoundError), (self.directory / "lock").open() as lock:
            with contextlib.suppress(NodeLost):
                self._ask(Discard())
            wait_until(lambda: try_lock(lock), f"cluster {self.number} ends")
            # Another cluster may have got the number already. A stopped one still has this lock.
            if os.fstat(lock.fileno()).st_nlink:
                lock.close()
                from ssi.host.cluster.client import leftovers  # noqa: PLC0415 - as above

                with failing_as("clean"):
                    list(leftovers.forget_stopped(self._place))

    def keep(self) -> None:
        """Let the cluster and its jobs run on after the block and after this process."""
        self._is_kept = True
        with contextlib.suppress(NodeLost):
            self._ask(Disown())

    @property
    def directory(self) -> Path:
        """The host's directory with the cluster's disks and logs."""
        return self._state / str(self.number)

    @property
    def _place(self) -> ClusterPlace:
        return ClusterPlace(self.number, self.directory.parent)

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
            "XDG_STATE_HOME": str(self._state.parent),
            "XDG_CACHE_HOME": str(self._cache.parent),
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
        return {row.node: dataclasses.asdict(row) for row in self._ask(Status()).nodes}

    def crash(self, *nodes: Node | int) -> None:
        """Cut the power of these nodes at once. The cluster may be left without any node."""
        self._ask(Remove(numbers := [*map(_number, nodes)], stays=True))
        self._note("crash", *numbers)

    def boot(self, *nodes: Node | int) -> None:
        """Boot these nodes at once; return when they are up."""
        numbers = [*map(_number, nodes)]
        with failing_as("add") as remarks:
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
        from ssi.host.proxies import PROLOGUE, read_proxies  # noqa: PLC0415 - as above

        proxies = read_proxies()
        script = PROLOGUE + read_script_beside(__file__, "install.sh")
        argv = "sh", "-ec", script, "install", *packages
        node = node or self.node(min(self.status()))
        environment = {**proxies.environment, "SSI_PROC": ""}
        done = node.run(*argv, env=environment, timeout=None, check=False)
        if done.returncode:
            tail = render_tail(done.stdout, done.stderr + proxies.note)
            raise SsiError(f"{', '.join(packages)} cannot be installed:{tail}")

    def snapshot(self, name: str) -> None:
        """Save the root and the data disks."""
        from ssi.host.cluster.client import snapshots  # noqa: PLC0415 - as above

        with failing_as("snapshot") as remarks:
            snapshots.save(require_kept(self._place), name, remarks)

    def restore(self, name: str) -> None:
        """Boot the nodes of the start, and added ones that run, from a snapshot.

        All jobs and faults end.
        """
        # A restore ends with a start.
        self.command("snapshot", "restore", name, "--force", "-c", str(self.number))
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

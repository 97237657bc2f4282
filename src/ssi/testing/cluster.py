# SPDX-License-Identifier: GPL-2.0-or-later
"""The class Cluster: a temporary cluster that runs during a `with` block."""

from __future__ import annotations

import contextlib
import dataclasses
import io
import os
import random
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, ClassVar, ParamSpec, Self, TypeVar

from ssi.common.errors import NodeLost, SsiError, TimedOut, UsageError
from ssi.common.names import NodeNames
from ssi.common.nodes import parse_node
from ssi.host.cluster.client.adding import add_nodes
from ssi.host.cluster.client.asking import Conversation, reach_running
from ssi.host.cluster.client.job import Job, render_tail
from ssi.host.cluster.requests import A, Answered, CollectLogs, GetStatus, Remove
from ssi.host.cluster.spec import ClusterPlace, require_kept, require_running
from ssi.host.paths import TOP, name_directories, using_directories
from ssi.testing import reports
from ssi.testing.arguments import check_list, check_number, refuse
from ssi.testing.blocks import find_caller
from ssi.testing.errors import check_status, failing_as
from ssi.testing.history import History
from ssi.testing.injector import Injector
from ssi.testing.node import Node
from ssi.testing.runs import Plan
from ssi.testing.schedule import Schedule
from ssi.testing.services import wait_started
from ssi.testing.tasks import Task
from ssi.testing.timing import choose_timing

if TYPE_CHECKING:
    from ssi.host.cluster.client.forwarding import Target

NOT_RUNNING = "the cluster runs only inside its `with` block"

P = ParamSpec("P")
T = TypeVar("T")


def _number(node: Node | int) -> int:
    if not isinstance(node, Node | int):
        refuse("each node", "a Node or its number", node)
    return node if isinstance(node, int) else node.number


def _spell_amount(amount: int | str | None) -> str | None:
    return None if amount is None else str(amount)


def _spell_percent(percent: float) -> str:
    return f"{round(check_number('percent', percent), 4):g}%"


def _print_step(text: str) -> None:
    sys.stderr.write(f"ssi: {text}\n")


class Cluster:
    """A new cluster of virtual nodes, used as a context manager.

    The cluster starts when the `with` block begins. It is stopped and deleted when the block ends,
    or at the latest when this process exits.

    The methods that inject faults return context managers. Such a fault lasts for its own `with`
    block, and these blocks may nest and overlap.
    """

    running: ClassVar[list[Cluster]] = []
    """The clusters that this process is currently running."""
    on_failure: ClassVar[list[Callable[[Cluster], None]]] = []
    """Functions that are called, before the cluster stops, if its block raises an exception."""
    on_slow_step: ClassVar[Callable[[str], None]] = _print_step
    """The function that prints progress while a first start builds images or installs packages."""

    _find_file: ClassVar[Callable[[], Path | None]] = lambda: None
    """Returns the ssi.toml of the test that pytest is running."""
    _captures: ClassVar[bool] = False
    _plan: ClassVar[Plan | None] = None
    """What pytest asks of the replays of the test that it is running."""

    def __init__(  # noqa: PLR0913
        self,
        nodes: int | None = None,
        *,
        separate: bool | None = None,
        driver: str | None = None,
        memory: int | str | None = None,
        data: int | str | None = None,
        volumes: Sequence[str] = (),
        ports: Sequence[str] = (),
        file: str | os.PathLike[str] | None = None,
        wait: bool | None = None,
        options: Sequence[str] = (),
        replay: bool = False,
        seed: int | None = None,
        **settings: object,
    ) -> None:
        """Each key of ssi.toml is an argument, which overrides the setting in `file`.

        Under pytest, `file` is by default the nearest ssi.toml above the running test, and
        otherwise ./ssi.toml. `separate=True` starts standalone nodes. `driver` is "uml", which is
        the default, or "qemu". `memory` and `data` are sizes for each node, in MiB or with a unit.
        `data` is 1G by default, or 4G for standalone nodes. `volumes` and `ports` are lists of
        values for `--volume` and `--publish`. `settings` are the remaining keys, such as `packages`
        and `roles`. Their paths are relative to the Python file of the caller.

        The start waits for the nodes' services. With `wait=True` it also fails if a service has
        failed, and with `wait=False` it does not wait. `options` is a list of any further arguments
        for `ssi start`.

        With `replay=True`, the cluster runs in virtual time, and `seed` decides the whole run. The
        default seed is the environment variable SSI_SEED, or else a random number.
        """
        __tracebackhide__ = True
        # Import late, because every run of pytest loads this file.
        from ssi.host.cluster.client.options import StartOptions  # noqa: PLC0415
        from ssi.testing.settings import choose_data, make_overrides  # noqa: PLC0415

        if not isinstance(separate, bool | None):
            refuse("separate", "True or False", separate)
        self._timing = choose_timing(replay, seed, Cluster._plan)
        self.seed = self._timing.seed
        """The seed of `random`, of `random_faults` and, in a replay, of everything else."""
        self.random = random.Random(self.seed)
        """A generator of random numbers for the test, which the seed repeats."""
        self._words = [*map(os.fspath, check_list("options", options))]
        mounted = [*map(str, check_list("volumes", volumes))]
        if driver and settings.get("accel"):  # they are checked together
            settings["driver"] = driver
        overrides = make_overrides(settings, mounted, Path(find_caller()[0]))
        if file is None and "--no-file" not in self._words:
            file = Cluster._find_file()
        self._options = StartOptions(
            nodes=_spell_amount(nodes),
            memory=_spell_amount(memory),
            data=choose_data(file, overrides, separate=separate) if data is None else str(data),
            file=None if file is None else Path(file),
            volume=mounted,
            publish=[*map(str, check_list("ports", ports))],
            new=True,
            separate=separate,
            driver=driver,
            overrides=overrides,
            follows_logs=True,
            captures=Cluster._captures,
            replay=self._timing.replay,
        )
        self._waits = wait
        self.number = 0
        """The cluster's number, for `ssi … -c NUMBER`."""
        self.nodes: list[Node] = []
        """All nodes that have been booted, including those that are currently down."""
        self.jobs: list[Job] = []
        """The jobs that `Node.spawn` has started."""
        self._kind = self._options.kind
        self._names = NodeNames()
        self._faults = Injector(self, self._timing)
        self._tasks: list[Task[Any]] = []
        self._has_boot_failed = False
        self._forwarded: dict[Target, int] = {}
        self._closing = contextlib.ExitStack()
        self._is_kept = False
        self._directories = name_directories()
        """The directories in use at the start; a test may change HOME while the cluster runs."""

    @property
    def is_separate(self) -> bool:
        """Whether the nodes are standalone nodes."""
        return self._kind.separate

    @property
    def _history(self) -> History:
        return self._faults.history

    @contextlib.contextmanager
    def _calling(self, verb: str) -> Iterator[io.StringIO]:
        """Run client code like ``ssi VERB`` during the block; yields a stream for its remarks."""
        __tracebackhide__ = True
        with using_directories(self._directories), failing_as(verb) as remarks:
            yield remarks

    # -- the cluster's life ----------------------------------------------------------------------

    def __enter__(self) -> Self:
        __tracebackhide__ = True
        if self.number:
            raise RuntimeError("a Cluster can be started only once")
        self._directories = name_directories()
        with self._timing.starting():
            self.number, numbers = self._start()
        self.nodes = [self.node(number) for number in numbers]
        self.running.append(self)
        with contextlib.ExitStack() as undo:
            undo.push(self)
            self._timing.begin(self.control, self.number)
            self._faults.history = History(self._timing.clock)
            if self._waits is not False:
                wait_started(
                    self.control, self._kind, self._names, numbers, checks=bool(self._waits)
                )
            undo.pop_all()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        __tracebackhide__ = True
        try:
            lines = self._conclude()
            if error and lines and not Cluster._plan:  # pytest's report has them
                error.add_note(lines[0])
            for task in () if error or self._timing.is_interrupted else self._tasks:
                task._raise_unseen()  # noqa: SLF001 - not public
        except BaseException as of_task:
            error = of_task
            raise
        finally:
            self._end(has_failed=not isinstance(error, KeyboardInterrupt | GeneratorExit | None))

    def _conclude(self) -> list[str]:
        return self._timing.conclude(self._faults.injected)

    def _end(self, *, has_failed: bool) -> None:
        try:
            if self._timing.is_stopped:
                self.keep()
            elif has_failed:
                for callback in self.on_failure:
                    callback(self)
        finally:
            self._timing.release()
            self._closing.close()
            if not self._is_kept:
                self._discard()
            self.running.remove(self)
            self._timing.close()
            for job in self.jobs:
                job.hang_up()

    def _start(self) -> tuple[int, list[int]]:
        """Return the new cluster's number and its nodes."""
        __tracebackhide__ = True
        from ssi.host.cluster.client import reporter, starting, windows  # noqa: PLC0415 - as above

        with self._calling("start") as remarks:
            options = dataclasses.replace(self._options, owner=os.getpid()).with_words(self._words)
            told = reporter.Reporter(remarks, on_slow_step=Cluster.on_slow_step)
            started = starting.start_cluster(options, told, is_for_test=True)
            if spec := started.place.read_spec():
                self._kind = spec.kind
                self._names = self._faults.names = spec.names
                self._faults.must_warn = spec.warns_of_bypass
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
        """Keep the cluster and its jobs running after the block ends and this process exits."""
        from ssi.host.cluster.client import leftovers  # noqa: PLC0415 - as above

        self._is_kept = True
        if self in self.running:  # else another cluster may have the number
            with using_directories(self._directories):
                leftovers.keep_cluster(self._place)

    @property
    def directory(self) -> Path:
        """The directory on the host that contains the cluster's disks and logs."""
        with using_directories(self._directories):
            return self._place.state

    @property
    def _place(self) -> ClusterPlace:
        return ClusterPlace(self.number)

    @property
    def control(self) -> Path:
        """The path of the supervisor's control socket."""
        if self not in self.running and not self._is_kept:
            raise NodeLost(NOT_RUNNING)
        return self.directory / "run/control"

    def command(self, *words: str) -> str:
        """Run `ssi` with these arguments on the host, and return its standard output.

        Other clusters may be running, so select this one with `-c` and its `number`. Raises
        SsiError if the command fails.
        """
        __tracebackhide__ = True
        self._timing.refuse("run `ssi`, which works in real time", "use `Node.run`")
        script = TOP / "bin/ssi"
        program = [str(script)] if script.exists() else [sys.executable, "-P", "-m", "ssi"]
        environment = {
            **os.environ,
            **self._directories,
            # The Debian package has its libraries next to TOP.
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

    def _forward(self, target: Target) -> int:
        from ssi.host.cluster.client import datagrams, forwarding  # noqa: PLC0415 - as above

        __tracebackhide__ = True
        self._timing.refuse("forward a port, whose clients run in real time", "use `Node.connect`")
        if target not in self._forwarded:
            kind = datagrams.ForwardedDatagrams if target.is_udp else forwarding.ForwardedPort
            forwarded = kind(self.control, target)
            self._closing.callback(forwarded.close)
            self._forwarded[target] = forwarded.port
        return self._forwarded[target]

    # -- time and threads ------------------------------------------------------------------------

    def now(self) -> float:
        """Return the seconds since the cluster's start. In a replay, they are virtual."""
        return self._timing.read()

    def sleep(self, seconds: float) -> None:
        """Let the cluster run for so long. A replay skips the time in which all nodes are idle."""
        __tracebackhide__ = True
        if (seconds := check_number("seconds", seconds)) < 0:
            raise ValueError(f"seconds must not be negative, not {seconds:g}")
        self._timing.clock.sleep(seconds)
        if self not in self.running:  # a thread must not outlive its cluster
            raise NodeLost(NOT_RUNNING)

    def thread(self, function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> Task[T]:
        """Call a function in a new thread, for example to run a client of the servers under test.

        In a replay, only one thread runs at a time, until it waits for the cluster. When the
        cluster stops, such waits raise NodeLost. If the function has failed before that and nobody
        has joined it, the cluster's `with` block raises its exception.
        """
        if self not in self.running:
            raise NodeLost(NOT_RUNNING)
        self._tasks.append(task := Task(self._timing.clock, partial(function, *args, **kwargs)))
        return task

    @property
    def digest(self) -> str | None:
        """A digest of all that has happened so far in a replay; None in real time."""
        return self._timing.digest

    # -- nodes -----------------------------------------------------------------------------------

    def node(self, number: int | str) -> Node:
        """Return the node with this number, counted from 1, or host name. It need not be up."""
        if isinstance(number, str):
            named = {name: node for node, name in self._names.hosts.items()}
            if named and number not in named:
                raise ValueError(f"there is no node {number!r}; the nodes are {', '.join(named)}")
            number = named.get(number) or parse_node(number)
        return Node(self, number)

    def role(self, name: str) -> list[Node]:
        """Return the nodes of a role, including those that are down."""
        if not (numbers := self._names.list_nodes(name)):
            roles = ", ".join(role for role, _ in self._names.roles) or "none"
            raise ValueError(f"there is no role {name!r}; the cluster's roles are: {roles}")
        return [*map(self.node, numbers)]

    def status(self) -> dict[int, dict[str, Any]]:
        """Return the running nodes by number, each as `ssi ls --json` describes it."""
        return {row.node: dataclasses.asdict(row) for row in self._ask(GetStatus()).nodes}

    def crash(self, *nodes: Node | int) -> None:
        """Crash these nodes at the same time, as a power failure would.

        You may crash all nodes, and start them again with `boot`.
        """
        self._ask(Remove(numbers := [*map(_number, nodes)], stays=True))
        self._faults.note("crash", numbers)
        self._faults.warn("crash", [] if numbers else ["no node was given"])

    def boot(self, *nodes: Node | int) -> None:
        """Boot these nodes at the same time, and return when they are up."""
        numbers = [*map(_number, nodes)]
        with self._calling("add") as remarks:
            if not (wanted := sorted({parse_node(str(number)) for number in numbers})):
                raise UsageError("no node was given", hint="write for example `4 5` or `4-6`")
            self._has_boot_failed = True
            booted = add_nodes(require_running(self._place), wanted, remarks=remarks)
            self._has_boot_failed = bool(booted.failed)
        check_status("add", 1 if booted.failed else 0, remarks.getvalue())
        self.nodes += [node for node in map(self.node, numbers) if node not in self.nodes]
        self._faults.note("boot", numbers)

    def wait_for_services(self) -> None:
        """Wait until the enabled services have started. Raises CommandFailed if one has failed."""
        wait_started(self.control, self._kind, self._names, self.status(), checks=True)

    def install(self, *packages: str, node: Node | None = None) -> None:
        """Install Debian packages on all running nodes, or only on the standalone node `node`.

        Each call runs apt. To install packages once and cache the result, list them in ssi.toml.
        """
        from ssi.host.cluster.client import installing  # noqa: PLC0415 - as above

        why = "use the uplink, whose peers run in real time"
        self._timing.refuse(why, "list the packages in `packages`")
        for number in [node.number] if node else self._kind.list_systems(self.status()):
            installing.install_packages(self.control, number, packages)

    def snapshot(self, name: str) -> None:
        """Save the root disk and the data disks as a snapshot with this name."""
        from ssi.host.cluster.client import snapshots  # noqa: PLC0415 - as above

        with self._calling("snapshot") as remarks:
            snapshots.save(require_kept(self._place), name, remarks)

    def restore(self, name: str) -> None:
        """Restart the cluster from a snapshot.

        The original nodes boot again, and so do any added nodes that were running. All jobs are
        terminated, and all faults are removed.
        """
        from ssi.host.cluster.client import reporter, restarting, snapshots  # noqa: PLC0415

        self._timing.refuse("restore a snapshot, which begins a new run", "use `crash` and `boot`")
        is_whole = True
        with self._calling("snapshot") as remarks:
            place = require_kept(self._place)
            if before := snapshots.restore(place, name, remarks):
                is_whole = restarting.restart_cluster(place, before, reporter.Reporter(remarks))
        check_status("snapshot", 0 if is_whole else 1, remarks.getvalue())
        self._faults.note("restore", [], name)

    # -- faults ----------------------------------------------------------------------------------

    def _spell(self, nodes: Iterable[Node]) -> list[str]:
        return self._faults.spell(*map(_number, nodes))

    def _name_pair(self, nodes: Sequence[Node]) -> list[str]:
        return self._spell(nodes) or ["all"]

    def partition(self, *groups: Iterable[Node]) -> AbstractContextManager[None]:
        """Partition the test network during the block, so that packets pass only within a group.

        The nodes that are in no group form one more group.
        """
        lists = (check_list("each group", group) for group in groups)
        sides = (",".join(self._spell(group)) for group in lists)
        return self.fault("partition", *sides)

    def cut(self, sender: Node, receiver: Node) -> AbstractContextManager[None]:
        """Drop all packets from `sender` to `receiver` during the block, but not the reverse."""
        return self.fault("cut", *self._name_pair([sender, receiver]))

    def drop(self, *pair: Node, percent: float) -> AbstractContextManager[None]:
        """Drop `percent` per cent of the packets between two nodes during the block.

        If you give no nodes, the fault applies between all nodes. The same holds for `reorder`,
        `duplicate` and `delay`.
        """
        return self.fault("drop", *self._name_pair(pair), _spell_percent(percent))

    def reorder(self, *pair: Node, percent: float) -> AbstractContextManager[None]:
        """Reorder `percent` per cent of the packets during the block.

        Each such packet is held back for up to 0.1 s, so that later packets overtake it.
        """
        return self.fault("reorder", *self._name_pair(pair), _spell_percent(percent))

    def duplicate(self, *pair: Node, percent: float) -> AbstractContextManager[None]:
        """Deliver `percent` per cent of the packets twice during the block."""
        return self.fault("duplicate", *self._name_pair(pair), _spell_percent(percent))

    def delay(self, *pair: Node, seconds: float, jitter: float = 0) -> AbstractContextManager[None]:
        """Delay each packet by `seconds`, plus or minus up to `jitter`, during the block."""
        seconds, jitter = check_number("seconds", seconds), check_number("jitter", jitter)
        delay = f"{round(seconds * 1000, 3):g}ms±{round(jitter * 1000, 3):g}ms"
        return self.fault("delay", *self._name_pair(pair), delay)

    def fault(self, *words: str) -> AbstractContextManager[None]:
        """Inject a fault during the block. `words` are the arguments of `ssi fault`."""
        return self._faults.make_block(tuple(map(str, words)))

    def random_faults(
        self, seed: int | None = None, *, kinds: Sequence[str] = (), seconds: float = 3
    ) -> AbstractContextManager[Schedule]:
        """Inject one random fault after another during the block, each for about `seconds`.

        The same `seed` produces the same sequence of faults. The default follows from the
        cluster's seed. `kinds` limits the faults to some of partition, cut, drop, delay, reorder,
        duplicate, pause, skew, drift, slow_disk and crash. Nodes that a fault has crashed are up
        again after the block.
        """
        return self._faults.make_random_block(seed, kinds, seconds)

    def report(self) -> dict[str, str]:
        """Return the sections of a failure report, by title.

        They contain the faults with their times, the processes that were killed for lack of memory,
        the last output of each job, and the logs of the programs in the nodes, even in crashed
        ones. If ssi itself has failed, its own logs are included too.
        """
        jobs = (
            f"{job} ({'running' if job.returncode is None else f'status {job.returncode}'})"
            + render_tail(job.stdout, job.stderr)
            for job in self.jobs
        )
        parts: dict[str, Iterable[str]] = {}
        if replay := self._conclude():
            parts["replay"] = replay
        status, numbers = None, [*map(_number, self.nodes)]
        with contextlib.suppress(SsiError):
            status = self._ask(GetStatus())
            self._ask(CollectLogs())
        parts["faults"] = self._history.render_faults()
        if kills := [*reports.list_memory_kills(self.directory, self._names, numbers)]:
            parts["out of memory"] = kills
        parts["jobs"] = jobs
        parts["logs"] = reports.list_programs_logs(self.directory, status, self._names, numbers)
        if not status or reports.has_ssi_failed(status) or self._has_boot_failed:
            parts["ssi's own logs"] = reports.list_own_logs(self.directory)
        return {name: "\n".join(lines) or "none" for name, lines in parts.items()}

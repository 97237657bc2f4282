# SPDX-License-Identifier: GPL-2.0-or-later
"""ssi.testing's clusters as another user's, and `ssi` as that person types it."""

from __future__ import annotations

import contextlib
import dataclasses
import io
import json
import os
import shutil
import stat
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from ssi import testing
from ssi.host.build.artifacts import plan_userland
from ssi.host.build.options import BuildOptions
from ssi.host.cluster.kinds import choose_kind
from ssi.host.cluster.spec import SPEC, ClusterSpec
from ssi.host.disk import copy_disk
from ssi.host.drivers import DEFAULT, find_driver, make_driver
from ssi.host.nodes.choice import parse_choice
from ssi.host.paths import cache_dir, using_directories
from ssi.testing import Job, NodeLost, wait_until
from support import debugkernel
from support.debugkernel import IS_DEBUG_KERNEL
from support.person import Person
from support.tracebacks import Tracebacks

CPUS = os.environ.get("TEST_CPUS", "1")
"""The CPUs of each node, unless a test asks for another number."""
DRIVER = make_driver(parse_choice(os.environ.get("TEST_DRIVER"), None))
"""The driver of the clusters that start with the fixtures' images."""
DISK, CONSOLE = {"uml": ("ubd", "tty0"), "qemu": ("vd", "ttyS0")}[DRIVER.name]
"""The names in a node's /dev: of a disk without its letter, and of the console."""
SLOWNESS = DRIVER.features.slowness * (debugkernel.SLOWNESS if IS_DEBUG_KERNEL else 1)
"""About how many times slower the nodes are than those of UML."""
COMMAND_S = 240 * SLOWNESS
SAVED_LOGS = "saved-logs"
"""A directory in the person's home, for the logs of clusters that an exception has ended."""


@dataclasses.dataclass(frozen=True)
class Images:
    """Kernel, ramdisk and root, readable for the person."""

    kernel: Path
    ramdisk: Path
    root: Path

    @property
    def options(self) -> list[str]:
        """The images as options of `ssi start`."""
        words = ["-k", str(self.kernel), "-i", str(self.ramdisk), "-r", str(self.root)]
        driver = find_driver(self.kernel)
        return words if driver is DEFAULT else [*words, "--driver", driver.name]


def share_image(source: Path, target: Path) -> None:
    """Make an image available to all users as `target`, by a hard link if that suffices."""
    if source.stat().st_mode & stat.S_IROTH:
        with contextlib.suppress(OSError):  # the cache may be on another file system
            target.hardlink_to(source)
            return
    copy_disk(source, target)
    target.chmod(0o755)


def share_images(images: Images, directory: Path) -> Images:
    """Put `images` into `directory`, where everybody can read them."""
    directory.mkdir(exist_ok=True)
    shared = Images(directory / "linux", directory / "ramdisk", directory / "root.img")
    share_image(images.kernel, shared.kernel)
    share_image(images.ramdisk, shared.ramdisk)
    share_image(images.root, shared.root)
    return shared


def make_home(person: Person, built: Path | None = None) -> None:
    """Make a home in which all images count as built by `person`."""
    cache = person.home / "cache/ssi/images"
    cache.mkdir(parents=True)
    (person.home / "run").mkdir(mode=0o700)
    built = built or cache_dir() / "images"
    names = {path.name for path in built.iterdir()} - {"machine", "samples", "userland"}
    userland = plan_userland(BuildOptions()).file  # not those with further packages
    names |= {path.relative_to(built) for path in built.glob(f"{userland}*")}
    subprocess.run(
        ["cp", "-a", "--parents", "--sparse=always", *names, cache], cwd=built, check=True
    )
    if person.uid:
        subprocess.run(["chown", "-R", str(person.uid), person.home], check=True)


@dataclasses.dataclass(frozen=True)
class Result:
    """How a command ended."""

    status: int
    out: str
    err: str


class Ssi:
    """Runs `ssi` as the person."""

    def __init__(self, person: Person, images: Images) -> None:
        self.person = person
        self.images = images
        self.has_faults = False
        """Whether the network of some cluster may have faults."""

    @property
    def running(self) -> list[Cluster]:
        """The clusters that `started` has started with this command."""
        return [one for one in Cluster.running if getattr(one, "ssi", None) is self]

    def try_(self, *words: str, given: bytes | None = None, timeout_s: float = COMMAND_S) -> Result:
        """Run ``ssi WORDS``; return how it ended."""
        self.has_faults |= words[:1] == ("net",)
        done = subprocess.run(
            [*self.person.prefix, "ssi", *words],
            input=given or b"",
            capture_output=True,
            env=self.person.environment,
            cwd=self.person.home,
            timeout=timeout_s,
            check=False,
        )
        return Result(done.returncode, done.stdout.decode(), done.stderr.decode())

    def __call__(self, *words: str, given: bytes | None = None) -> str:
        """Run ``ssi WORDS``, which must succeed; return the output."""
        result = self.try_(*words, given=given)
        assert result.status == 0, f"ssi {' '.join(words)}: {result}"
        return result.out

    def json(self, *words: str) -> Any:
        """Run ``ssi WORDS --json``; return its result."""
        return json.loads(self(*words, "--json"))


class Cluster(testing.Cluster):
    """A cluster of the person, with shorthands for commands that see all nodes' processes."""

    def __init__(self, ssi: Ssi, number: int, count: int, options=()) -> None:
        """With a `number`, the person has started the cluster, perhaps by an older version."""
        super().__init__(count or None, data=0, wait=False, options=options)
        self._kind = choose_kind(separate="--separate" in options)
        self.ssi = ssi
        self.number = number
        self.uses_exec = bool(number)
        """Whether each command goes through `ssi exec`."""
        self.count = count
        """The nodes it was started with."""
        self.hosts: dict[str, Any] = {}
        """The far hosts by their names (support.hosts)."""

    @property
    def directory(self) -> Path:
        return self.ssi.person.state / f"ssi/{self.number}"

    @property
    def control(self) -> Path:
        return self.directory / "run/control"

    @property
    def logs(self) -> Path:
        return self.directory / "log"

    @contextlib.contextmanager
    def _calling(self, verb: str) -> Iterator[io.StringIO]:
        directories = {**self._directories, "XDG_STATE_HOME": str(self.ssi.person.state)}
        with super()._calling(verb) as remarks, using_directories(directories):
            yield remarks

    def _start(self) -> tuple[int, list[int]]:
        """The processes must belong to the person."""
        always = "--new", "--console=none", f"--owner={os.getpid()}", "--data=0"
        count = [str(self.count)] if self.count else []  # else a file has roles
        started = self.ssi.json("start", *count, *always, *self._words)
        spec = ClusterSpec.from_json(
            (self.ssi.person.state / f"ssi/{started['id']}/{SPEC}").read_text()
        )
        self._kind, self._names = spec.kind, spec.names
        self._faults.names = spec.names
        return started["id"], started["nodes"]

    def restore(self, name: str) -> None:
        self.ssi("snapshot", "restore", name, "--force", "-c", str(self.number))

    def command(self, *words: str) -> str:
        return self.ssi(*words)

    def snapshot(self, name: str) -> None:
        """The files must belong to the person."""
        self.ssi("snapshot", "save", name, "--force", "-c", str(self.number))

    def crash(self, *nodes) -> None:
        """As a person does it: the cluster ends with its last node."""
        self.ssi("rm", str(self.number), *map(str, nodes))

    def try_run(
        self,
        node: int,
        *argv: str,
        given: bytes | None = None,
        timeout_s: float = COMMAND_S,
        ramdisk: bool = False,
    ) -> Result:
        """Run `argv` in `node`; return how it ended."""
        if not self.uses_exec:
            with contextlib.suppress(NodeLost), contextlib.ExitStack() as stack:
                job = Job(self.control, node, argv, ramdisk=ramdisk)
                stack.callback(job.hang_up)
                job.write(given or b"", close=True)
                return Result(job.wait(timeout_s), job.stdout, job.stderr)
        options = ["--ramdisk"] if ramdisk else []
        words = ("exec", "-c", str(self.number), *options, str(node), "--", *argv)
        return self.ssi.try_(*words, given=given, timeout_s=timeout_s)

    def run(self, node: int, *argv: str, given: bytes | None = None) -> str:
        """Run `argv` in `node`, where it must succeed; return the output."""
        result = self.try_run(node, *argv, given=given)
        assert result.status == 0, f"node{node}: {argv}: {result}"
        return result.out

    def write_program(self, path: str, text: str) -> None:
        """Install a script by a rename: the kernel refuses to write a file that is starting."""
        script = 'mkdir -p "${0%/*}" && cat >"$0.new" && chmod 755 "$0.new" && mv "$0.new" "$0"'
        self.run(1, "sh", "-c", script, path, given=text.encode())

    def is_settled(self) -> bool:
        """Return whether the nodes agree on the view, and init has run all scripts of events."""
        nodes = self.status()
        states = self.run(max(nodes), "cluster", "-v")
        views = {(row["view"], tuple(row["members"])) for row in nodes.values()}
        events = json.loads(self.run(max(nodes), "cluster", "--json"))["pending_events"]
        is_agreed = [members for _, members in views] == [tuple(sorted(nodes))]
        return is_agreed and "CLEANUP" not in states and not events

    def python(self, node: int, script: str, *args: str) -> str:
        """Run the Python `script` in `node`; return the output."""
        return self.run(node, "python3", "-", *args, given=script.encode())

    def start_python(self, node: int, script: str, *args: str) -> subprocess.Popen[bytes]:
        """Start the Python `script` in `node`; its output is a pipe."""
        words = ["ssi", "exec", "-c", str(self.number), str(node), "--", "python3", "-c", script]
        return self.ssi.person.start(
            [*words, *args],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )

    def start(self, node: int, *argv: str) -> subprocess.Popen[bytes]:
        """Start `argv` in `node`; its input and its output are pipes."""
        words = ["ssi", "exec", "-c", str(self.number), str(node), "--", *argv]
        return self.ssi.person.start(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def reset(self, *nodes: int) -> None:
        """Have exactly `nodes` up, whatever a test did."""
        if self.ssi.has_faults:
            self.ssi("net", "-c", str(self.number), "heal")
            self.ssi.has_faults = False
        if self.sees_all(*nodes):
            return
        if extra := set(self.status()) - set(nodes):
            self.crash(*extra)
        if missing := set(nodes) - set(self.status()):
            self.boot(*missing)
        wait_until(lambda: self.sees_all(*nodes), f"all of {nodes} see each other: {self.status()}")

    def sees_all(self, *nodes: int) -> bool:
        """Return whether the ring of each of `nodes` consists of exactly `nodes`."""
        states = self.status()
        return set(states) == set(nodes) and all(
            state["ring"] == sorted(nodes) for state in states.values()
        )


def save_logs(cluster: testing.Cluster) -> None:
    """Copy the logs, because the cluster is deleted before pytest reports the failure."""
    if isinstance(cluster, Cluster) and cluster.logs.exists():  # a test may delete its cluster
        saved = cluster.ssi.person.home / SAVED_LOGS / str(cluster.number)
        shutil.copytree(cluster.logs, saved, dirs_exist_ok=True)


@contextlib.contextmanager
def started(ssi: Ssi, count: int, *words: str) -> Iterator[Cluster]:
    """Run a cluster of its own; afterwards nothing of it is left."""
    options = ["--cpus", CPUS, *ssi.images.options, *words]
    if IS_DEBUG_KERNEL:
        options += debugkernel.OPTIONS
    with (
        Cluster(ssi, 0, count, options) as cluster,
        # The errors of its daemons: a test that provokes some reads them.
        contextlib.closing(Tracebacks(cluster.logs)) as cluster.tracebacks,
    ):
        yield cluster
        logged = cluster.tracebacks.read()
        assert not logged, "\n".join(logged)


FIND_DAEMON = """\
for process in /proc/[0-9]*; do
    words=$(tr '\\0' ' ' <$process/cmdline 2>/dev/null)
    case $words in "/usr/bin/python3 "*ssi.node.main* | "ssid ") daemon=${process#/proc/} ;; esac
done
"""


def run_in_ramdisk(cluster: Cluster, node: int, script: str) -> Result:
    """Run a shell script in the ramdisk of `node`, without the root."""
    return cluster.try_run(node, "sh", "-c", script, ramdisk=True)


def kill_daemon(cluster: Cluster, node: int) -> None:
    """Kill the daemon of `node`; the killing command is lost with the daemon."""
    run_in_ramdisk(cluster, node, f"{FIND_DAEMON} kill -9 $daemon")


FIND_IOPROXY = """\
for process in /proc/[0-9]*; do
    read -r name <$process/comm && [ "$name" = porter ] || continue
    parent=$(sed -n 's/^PPid:[^0-9]*//p' $process/status)
    read -r of </proc/$parent/comm
    [ "$of" = porter ] || echo ${process#/proc/}
done 2>/dev/null
"""
"""Not what it has forked."""


def find_ioproxy(cluster: Cluster, node: int) -> str:
    """Return the PID of a node's I/O proxy, "" if there is none."""
    return cluster.ssi(
        "exec", "-c", str(cluster.number), "--ramdisk", str(node), "--", "sh", "-c", FIND_IOPROXY
    ).strip()


def set_fault(cluster: Cluster, node: int, fault: str) -> None:
    """Set a fault on a node at a point of the next move (src/ssi/node/base/faults.py)."""
    done = run_in_ramdisk(cluster, node, f"echo {fault} >/run/ssi/public/fault")
    assert done.status == 0, done


def stop_daemon(
    cluster: Cluster, node: int, for_s: int, *, then: str = "CONT"
) -> subprocess.Popen[bytes]:
    """Stop the daemon of `node` for so long; the command is heard of no sooner than that.

    `then` is the signal that the daemon gets afterwards.
    """
    script = f"{FIND_DAEMON} (sleep {for_s}; kill -{then} $daemon) & kill -STOP $daemon; wait"
    words = ["ssi", "exec", "-c", str(cluster.number), "--ramdisk", str(node), "--"]
    return cluster.ssi.person.start([*words, "sh", "-c", script], stdin=subprocess.DEVNULL)


def stop_corosync(cluster: Cluster, node: int) -> None:
    """Make `node` hang while its kernel runs. The command may never be heard of again."""
    stop = "for p in /proc/[0-9]*; do ! grep -qsx corosync $p/comm || kill -STOP ${p#/proc/}; done"
    words = ["ssi", "exec", "-c", str(cluster.number), "--ramdisk", str(node), "--"]
    quiet = subprocess.DEVNULL
    cluster.ssi.person.start([*words, "sh", "-c", stop], stdin=quiet, stderr=quiet)


def answers(cluster: Cluster, node: int) -> bool:
    """Return whether the daemon of `node` runs a command within a few seconds."""
    try:
        return cluster.try_run(node, "true", timeout_s=3).status == 0
    except subprocess.TimeoutExpired:
        return False


def is_root() -> bool:
    """Return whether the tests run as root."""
    return os.getuid() == 0

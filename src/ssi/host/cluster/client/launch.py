# SPDX-License-Identifier: GPL-2.0-or-later
"""The last part of a start: checks the images, copies the root image, and starts the supervisor."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import TextIO

from ssi.common.errors import SsiError
from ssi.common.logfile import older, read_tail
from ssi.common.nodes import MAX_NODE
from ssi.common.wire import Value
from ssi.host.build.installer import Installation, has_software, install
from ssi.host.cluster.answers import NodesBooted
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.client.leftovers import GUARD
from ssi.host.cluster.client.stopping import END_S
from ssi.host.cluster.client.virtualclock import VirtualClock
from ssi.host.cluster.disks.borrowed import borrow_root, copy_root, find_changes, own_stopped_roots
from ssi.host.cluster.disks.changes import make_changes
from ssi.host.cluster.disks.mirror import split_root
from ssi.host.cluster.disks.persistent import locked_cluster, locked_root, settle_disks
from ssi.host.cluster.key import make_key
from ssi.host.cluster.liveness import listens, wait_unlocked
from ssi.host.cluster.requests import Start
from ssi.host.cluster.spec import (
    FIRST_ID,
    LAST_ID,
    NEW,
    ClusterPlace,
    ClusterSpec,
    make_runtime,
    remove_runtime,
)
from ssi.host.cluster.strays import end_strays
from ssi.host.disk import (
    GFS2_MAGIC,
    GFS2_SUPERBLOCK,
    PRIVATE,
    explain_full_disk,
    sync_paths,
)
from ssi.host.drivers import find_driver
from ssi.host.paths import TOP, failed_boot_dir, name_directories, state_dir

SWEEPER = "ssi.host.cluster.sweeper"


class StartRequest(Value):
    """The parameters of a start, after its settings have been checked and its images chosen."""

    nodes: tuple[int, ...]
    spec: ClusterSpec
    """The start fills in `root_source` and `software`."""
    root: Path
    fresh: bool = False
    software: Path | None = None
    """The tar with our own files for the root disk; None to leave the disk's files as they are."""
    hosts: Mapping[int, str] = dataclasses.field(default_factory=dict)
    """The host of each node that runs on a remote host."""
    prepared: Path | None = None
    """A copy of `root` with a project's packages; a new root disk is copied from it instead."""
    borrows: bool = False
    """Whether a new root disk is only a link to the image, to which no node writes."""
    installer: Path | None = None
    """The ramdisk that was built with `software`. A given ramdisk may be from another version."""
    role_roots: tuple[Path, ...] = ()
    """The images for the new root disks of all roles but the first, which gets `root`."""
    dependencies: Mapping[str, Sequence[str]] = dataclasses.field(default_factory=dict)
    """The host's files that set-up scripts have read for these images."""

    def describe_update(self, disk: Path, software: Path) -> Installation:
        """Return the installation that upgrades our own files on `disk`."""
        ramdisk = self.installer or self.spec.ramdisk
        return Installation(self.spec.kernel, ramdisk, disk, software, accelerator=self.spec.accel)


def _check_file(path: Path, what: str, magics: tuple[bytes, ...], *, at: int = 0) -> None:
    try:
        with path.open("rb") as file:
            file.seek(at)
            start = file.read(8)
    except OSError as error:
        raise SsiError(
            f"{what} {path}: {error.strerror}", hint="build the images with `ssi build all`"
        ) from error
    if not start.startswith(magics):
        hint = "build the images with `ssi build all`"
        if GFS2_MAGIC in magics:
            hint += ", or convert an archive to a root image with `ssi build root --from`"
        raise SsiError(f"{path} is not a {what}", hint=hint)


def check_images(request: StartRequest) -> None:
    """Raise SsiError unless the kernel, the ramdisk and the root image have the right formats."""
    kernel = request.spec.kernel
    driver = find_driver(kernel)
    if driver.name != request.spec.driver:
        raise SsiError(
            f"{kernel} is a kernel for the driver {driver.name}, and not for {request.spec.driver}",
            hint=f"use `--driver {driver.name}`, or leave out --kernel",
        )
    driver.check_kernel(kernel)
    _check_file(request.spec.ramdisk, "ramdisk", (b"\x28\xb5\x2f\xfd", b"\x1f\x8b", b"070701"))
    _check_file(request.root, "root image", (GFS2_MAGIC,), at=GFS2_SUPERBLOCK)


def _reserve_cluster() -> ClusterPlace:
    """Reserve the lowest cluster number that has no running cluster and no state directory."""
    for place in map(ClusterPlace, range(FIRST_ID, LAST_ID + 1)):
        if not place.runtime.exists():
            with contextlib.suppress(FileExistsError):  # another start may be quicker
                place.state.mkdir()
                return place
    raise SsiError("all cluster numbers are in use", hint="run `ssi clean` to free some")


def describe_image(image: Path) -> str:
    """Return a text that changes whenever the image does."""
    status = image.stat()
    if changes := find_changes(image):
        return describe_image(changes)
    return f"{image.resolve()} {status.st_size} {status.st_mtime_ns}"


def _make_roots(place: ClusterPlace, request: StartRequest) -> None:
    """Replace the cluster's disks by new root disks."""
    images = request.prepared or request.root, *request.role_roots
    for index, image in enumerate(images):
        (borrow_root if request.borrows else copy_root)(place.role_root(index), image)
    if request.borrows and request.spec.kind.shares_root:
        make_changes(place)
    unused = {*place.list_roots()} - {*map(place.role_root, range(len(images)))}
    for disk in *unused, *place.state.glob("data_*.img"):
        disk.unlink()
    with explain_full_disk(place.dependencies):
        place.dependencies.write_text(json.dumps(request.dependencies))


def _prepare_root(place: ClusterPlace, request: StartRequest, *, explicit: bool) -> tuple[str, str]:
    """Give the cluster its own copy of the root image, or keep its persistent root disk.

    Return descriptions of the disk's source image and of the tar that supplied our own files.
    """
    if request.fresh or not (place.root.exists() and place.spec.exists()):
        _make_roots(place, request)
        return describe_image(request.root), _find_software(place, request.software)
    kept = ClusterSpec.from_json(place.spec.read_text())
    if kept.kind is not request.spec.kind or kept.names != request.spec.names:
        nodes = f"the nodes {', '.join(kept.names.hosts.values())}" if kept.roles else ""
        raise SsiError(
            f"the disks of cluster {place.id} were made for {nodes or kept.kind.name}",
            hint="use `--again` to start it as before, `--new` to start another cluster, or "
            "`--fresh` to discard its data",
        )
    if explicit and kept.root_source != describe_image(request.root):
        source = kept.root_source.rsplit(" ", 2)[0]
        raise SsiError(
            f"cluster {place.id} already has a persistent root disk, copied from {source}",
            hint="use `--fresh` to replace that disk with the given image (its data is lost), or "
            "`--new` to start another cluster",
        )
    _check_file(place.root, "root image", (GFS2_MAGIC,), at=GFS2_SUPERBLOCK)
    return kept.root_source, kept.software


def _find_software(place: ClusterPlace, software: Path | None) -> str:
    """Describe the tar that supplied our own files in the new root disks."""
    if software and all(has_software(root, software) for root in place.list_roots()):
        return describe_image(software)
    return ""


def _renew_software(place: ClusterPlace, request: StartRequest, software: Path) -> None:
    """Upgrade our own files on the root disk, because ssid needs programs of its own version."""
    # The next start repeats an interrupted upgrade, because the spec is written later.
    for root in place.list_roots():
        install(request.describe_update(root, software), place.logs / "renewal.log", lambda _: None)


def _write_spec(place: ClusterPlace, request: StartRequest, source: str, software: str) -> None:
    spec = dataclasses.replace(
        request.spec,
        kernel=request.spec.kernel.resolve(),
        ramdisk=request.spec.ramdisk.resolve(),
        id=place.id,
        root_source=source,
        software=describe_image(request.software) if request.software else software,
    )
    partial = place.spec.with_suffix(".partial")
    with explain_full_disk(place.spec):
        partial.write_text(spec.to_json())
        if spec.is_durable:
            sync_paths(*place.list_roots(), partial)
        partial.rename(place.spec)
        if spec.is_durable:
            sync_paths(place.state, place.state.parent)


def _spawn(
    module: str, place: ClusterPlace, fds: Sequence[int], *, stdin: int, output: int
) -> subprocess.Popen[bytes]:
    """Start a module for the cluster in a new session, with the numbers of `fds` as arguments."""
    return subprocess.Popen(
        [sys.executable, "-P", "-m", module, str(place.id), *map(str, fds)],
        stdin=stdin,
        stdout=output,
        stderr=output,
        pass_fds=fds,
        start_new_session=True,
        cwd="/",
        env={**os.environ, **name_directories(), "PYTHONPATH": str(TOP / "src")},
    )


@contextlib.contextmanager
def _swept(place: ClusterPlace) -> Iterator[None]:
    """Have the cluster deleted if this process is killed during the block."""
    with place.lock.open("r+b") as lock:
        sweeper = _spawn(
            SWEEPER, place, [lock.fileno()], stdin=subprocess.PIPE, output=subprocess.DEVNULL
        )
    with sweeper:
        try:
            yield
        finally:
            sweeper.kill()


def _end_guard(group: int) -> None:
    with contextlib.suppress(ProcessLookupError):
        os.killpg(group, signal.SIGTERM)


def _run_supervisor(place: ClusterPlace, lock: int, root: int) -> int:
    """Start the cleanup process; return its process group when the control socket exists."""
    read_end, write_end = os.pipe()
    if place.supervisor_log.exists():
        place.supervisor_log.replace(older(place.supervisor_log))
    with os.fdopen(read_end, "rb") as ready, place.supervisor_log.open("ab") as log:
        try:
            fds = lock, write_end, root
            process = _spawn(GUARD, place, fds, stdin=subprocess.DEVNULL, output=log.fileno())
        finally:
            os.close(write_end)
        try:
            started = ready.read(1)
            process.wait()
        except BaseException:  # after Ctrl-C the supervisor would wait for a request
            _end_guard(process.pid)
            process.wait()
            raise
        if not started:
            last_lines = read_tail(place.supervisor_log)
            raise SsiError(
                f"the supervisor did not start: {last_lines}", hint=str(place.supervisor_log)
            )
    return process.pid


@contextlib.contextmanager
def _saving_logs(place: ClusterPlace) -> Iterator[None]:
    """Copy the logs of a failed boot, because the cluster's directory may be removed."""
    try:
        yield
    except SsiError as error:
        kept = failed_boot_dir()
        shutil.rmtree(kept, ignore_errors=True)
        with contextlib.suppress(OSError):  # a full disk must not hide the original error
            shutil.copytree(place.logs, kept)
            if not error.hint or str(place.logs) in error.hint:
                error.hint = f"the cluster's logs are kept in {kept}"
        raise


def _boot_nodes(place: ClusterPlace, request: StartRequest, remarks: TextIO | None) -> NodesBooted:
    """Send the start request. From now on, this process lets the time of a replay pass."""
    with _saving_logs(place), contextlib.ExitStack() as undo:
        if replay := request.spec.replay:
            undo.callback(VirtualClock(place, replay).close)
        answer = ask(place, Start(list(request.nodes), request.hosts), remarks)
        undo.pop_all()
    return answer


@contextlib.contextmanager
def _uninterrupted() -> Iterator[None]:
    """Defer Ctrl-C until the block ends. A signal mask would let another thread take the signal."""
    before = signal.getsignal(signal.SIGINT)
    # Only the main thread is interrupted. Python cannot restore a handler that C has set.
    if before is None or threading.current_thread() is not threading.main_thread():
        yield
        return
    deferred: list[int] = []
    signal.signal(signal.SIGINT, lambda number, _: deferred.append(number))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, before)
        if deferred:
            signal.raise_signal(signal.SIGINT)


def _make_directory(number: int) -> ClusterPlace:
    try:
        state_dir().mkdir(parents=True, exist_ok=True)
        place = _reserve_cluster() if number == NEW else ClusterPlace(number)
        place.logs.mkdir(parents=True, exist_ok=True, mode=0o700)
    except OSError as error:
        raise SsiError(
            f"cannot create {error.filename}: {error.strerror}",
            hint="set XDG_STATE_HOME to a directory that you can write to",
        ) from error
    return place


def _explain_sizes(place: ClusterPlace, spec: ClusterSpec) -> Iterator[str]:
    disks = {node: disk for node in range(1, MAX_NODE + 1) if (disk := place.data(node)).exists()}
    sizes = (
        (disk.stat().st_size >> 20, spec.of_node(node).data_mib) for node, disk in disks.items()
    )
    if kept := [mib for mib, wanted_mib in sizes if wanted_mib not in {0, mib}]:
        yield f"the existing data disks keep their size of {min(kept)}M"


def launch_cluster(
    request: StartRequest, *, explicit_root: bool, remarks: TextIO | None = None
) -> tuple[ClusterPlace, list[int], list[str]]:
    """Start a cluster; return the nodes that have come up, and notes on missing features.

    A failure leaves nothing new behind.
    """
    check_images(request)
    notes = []
    with contextlib.ExitStack() as undo, contextlib.ExitStack() as held:
        with _uninterrupted():
            place = _make_directory(request.spec.id)
            lock = held.enter_context(locked_cluster(place))
            if not place.spec.exists():
                undo.callback(shutil.rmtree, place.state, ignore_errors=True)
        if listens(place):
            raise SsiError(
                f"cluster {place.id} is running, although its directory {place.state} was removed",
                hint=f"stop it with `ssi stop {place.id}`",
            )
        if request.spec.owner == os.getpid():
            held.enter_context(_swept(place))
        # The kernels of leftover nodes would write to the same root.
        if ended := len(list(end_strays(place))):
            notes.append(f"killed the nodes that an earlier supervisor had left running: {ended}")
        settle_disks(place)
        source, software = _prepare_root(place, request, explicit=explicit_root)
        is_stale = request.software and software != describe_image(request.software)
        if is_stale or not request.borrows:
            own_stopped_roots(place)
            place.root.chmod(PRIVATE)
        root = held.enter_context(locked_root(place))
        if request.software and is_stale:
            _renew_software(place, request, request.software)
            notes.append(
                "updated ssi's programs in the root file system, which were from another version"
            )
        _write_spec(place, request, source, software)
        notes += _explain_sizes(place, request.spec)
        if request.spec.disks > 1:
            split_root(place)
        with explain_full_disk(place.key):
            make_key(place)
        undo.callback(remove_runtime, place)
        make_runtime(place)
        # This callback runs after this process has released the lock. The supervisor then still
        # holds the lock, exits when this client disconnects, and needs its directories until then.
        undo.callback(wait_unlocked, place, END_S)
        guard = _run_supervisor(place, lock, root)
        # The supervisor may not have received the request yet.
        undo.callback(_end_guard, guard)
        answer = _boot_nodes(place, request, remarks)
        undo.pop_all()
    return place, answer.nodes, [*notes, *answer.notes]

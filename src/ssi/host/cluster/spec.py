# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster's stored settings, the paths of its files, and the lookup of clusters on this host."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import os
import re
import shutil
import zlib
from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any

from ssi.common.addresses import CLUSTER_ADDRESS
from ssi.common.errors import SsiError, UsageError
from ssi.common.names import NodeNames
from ssi.common.wire import Value
from ssi.host.cluster.kinds import SINGLE_IMAGE, ClusterKind, choose_kind
from ssi.host.nodes.choice import AUTO, UML, DriverChoice
from ssi.host.paths import make_own, runtime_dir, state_dir
from ssi.host.replay.settings import Replay

if TYPE_CHECKING:
    from ssi.host.nodes.driver import Driver

FIRST_ID = 10001
LAST_ID = 19999
NEW = 0
"""A special cluster number that requests the lowest free one."""

ROOT, SPEC = "root.img", "cluster.json"
"""Files in the directory of a cluster, and of a snapshot."""
ROLE_ROOTS = "root_[0-9]*.img"
ABANDONED = 3
"""The supervisor's exit status that tells the cleanup process to delete the cluster."""


class Role(Value):
    """One kind of standalone node. Where a setting is None, the cluster's setting applies."""

    name: str
    count: int
    memory_mib: int | None = None
    cpus: int | None = None
    data_mib: int | None = None
    volumes: tuple[str, ...] | None = None


def name_nodes(roles: Iterable[Role]) -> NodeNames:
    """Return the names of the nodes of these roles."""
    return NodeNames(tuple((role.name, role.count) for role in roles))


def _with_tuples(fields: dict[str, Any]) -> dict[str, Any]:
    return {key: tuple(one) if isinstance(one, list) else one for key, one in fields.items()}


class ClusterSpec(Value):
    """A cluster's settings, which are stored in cluster.json in its state directory."""

    id: int
    kernel: Path
    ramdisk: Path
    root_source: str
    """The image from which the root disk was copied: its path, size and mtime."""
    memory_mib: int
    swap_mib: int
    token_ms: int
    publish: tuple[str, ...] = ()
    guarded: bool = False
    """Whether the nodes run in ptrace mode, which keeps users out of their kernels' memory."""
    software: str = ""
    """The tar that supplied our own files on the root disk: its path, size and mtime. Empty for a
    disk that an older version has made."""
    addresses: tuple[str, ...] = (CLUSTER_ADDRESS,)
    """The cluster addresses, which belong to no single node."""
    disks: int = 1
    """1: all nodes share a disk; 2: the storage nodes mirror their own disks."""
    cpus: int = 1
    """The CPUs of each node."""
    data_mib: int = 0
    """The size of each node's data disk; 0 for none."""
    volumes: tuple[str, ...] = ()
    nodes: int = 0
    hosts: tuple[str, ...] = ()
    """The nodes and hosts of the start, for `--again`. Older versions record neither."""
    project: str = ""
    """The ssi.toml that the cluster belongs to."""
    preparation: str = ""
    """The digest of the packages and the set-up script that were applied to the root disk."""
    owner: int = 0
    """The PID of a process whose exit stops and deletes the cluster; 0 for none."""
    driver: str = UML
    accel: str = AUTO
    """The accelerator that the user has asked for."""
    used_accel: str = AUTO
    """The accelerator that the start has chosen for all hosts."""
    kind: ClusterKind = SINGLE_IMAGE
    warns_of_bypass: bool = True
    """Whether the first fault warns that programs can bypass it: the user has chosen no kind."""
    roles: tuple[Role, ...] = ()
    follows_logs: bool = False
    """Whether the nodes send their programs' logs to the host, for a test's report."""
    captures: bool = False
    """Whether the switch records the packets of the test network."""
    replay: Replay | None = None
    """What decides the run, if the cluster runs in virtual time."""

    @property
    def names(self) -> NodeNames:
        """The host names of the nodes."""
        return name_nodes(self.roles)

    def find_role(self, node: int) -> int:
        """Return the index of a node's role, which is 0 for a node without a role."""
        names = self.names
        return next(
            (at for at, one in enumerate(self.roles) if node in names.list_nodes(one.name)), 0
        )

    def of_node(self, node: int) -> ClusterSpec:
        """Return this spec with the settings of a node's role."""
        own = vars(self.roles[self.find_role(node)]) if self.roles else {}
        given = {key: own[key] for key in own.keys() - {"name", "count"} if own[key] is not None}
        return dataclasses.replace(self, **given)

    @property
    def separate(self) -> bool | None:
        """The option that gives `kind` and `warns_of_bypass`, and is stored in their place."""
        return self.kind.separate or (None if self.warns_of_bypass else False)

    def with_separate(self, *, separate: bool | None) -> ClusterSpec:
        """Return this spec with the fields that the option `separate` gives."""
        kind = choose_kind(separate=separate)
        return dataclasses.replace(self, kind=kind, warns_of_bypass=separate is None)

    @property
    def choice(self) -> DriverChoice:
        """The driver and its accelerator."""
        return DriverChoice(self.driver, self.used_accel)

    def choose_driver(self) -> Driver:
        """Return the driver that runs the nodes."""
        # Import late, because each command loads this module, and few need a driver.
        from ssi.host.drivers import make_driver  # noqa: PLC0415

        return make_driver(self.choice)

    @property
    def is_durable(self) -> bool:
        """Whether fsync in a node reaches the host's disk; a temporary cluster needs no sync."""
        return {"0": False, "1": True}.get(os.environ.get("SSI_FLUSH", ""), not self.owner)

    def to_json(self) -> str:
        """Return the spec in the format of from_json."""
        fields = {**vars(self), "separate": self.separate}
        del fields["kind"], fields["warns_of_bypass"]
        fields["roles"] = [*map(vars, self.roles)]
        fields["replay"] = self.replay and vars(self.replay)
        return json.dumps(fields, default=os.fspath, indent=1)

    @classmethod
    def from_json(cls, text: str) -> ClusterSpec:
        """Parse the contents of a cluster.json."""
        fields: dict[str, Any] = json.loads(text)
        for key in ("kernel", "ramdisk"):
            fields[key] = Path(fields[key])
        if address := fields.pop("address", None):  # an older version had a single address
            fields["addresses"] = [address]
        fields["roles"] = [Role(**_with_tuples(role)) for role in fields.get("roles", ())]
        fields["replay"] = Replay(**fields["replay"]) if fields.get("replay") else None
        separate = fields.pop("separate", None)
        return cls(**_with_tuples(fields)).with_separate(separate=separate)


@dataclasses.dataclass(frozen=True, order=True, slots=True)
class ClusterPlace:
    """The paths of one cluster's directories and files on the host."""

    id: int

    @property
    def state(self) -> Path:
        """The directory that is kept between stop and start."""
        return state_dir() / str(self.id)

    @property
    def runtime(self) -> Path:
        """The directory of a running cluster. A link finds it even if XDG_RUNTIME_DIR changes."""
        try:
            return self.runtime_link.readlink()
        except OSError:
            # A running cluster that an older version has started can still be stopped.
            older = runtime_dir() / str(self.id)
            if self.lock.exists() and older.is_dir():
                return older
            return runtime_dir() / f"{self.id}-{_name_state(self.state.parent)}"

    @property
    def runtime_link(self) -> Path:
        """A link in the state directory to the run-time directory of the last start."""
        return self.state / "run"

    @property
    def spec(self) -> Path:
        return self.state / SPEC

    @property
    def root(self) -> Path:
        return self.state / ROOT

    def role_root(self, index: int) -> Path:
        """Return the root disk of the role with this index."""
        return self.state / f"root_{index + 1}.img" if index else self.root

    def list_roots(self) -> list[Path]:
        """Return `root`, and the existing root disks of further roles."""
        return [self.root, *sorted(self.state.glob(ROLE_ROOTS))]

    @property
    def dependencies(self) -> Path:
        """The list of the files that set-up scripts have read for the root disks."""
        return self.state / "dependencies.json"

    @property
    def changes(self) -> Path:
        """The nodes' writes to a borrowed root disk, if this file exists."""
        return self.state / "root.changes"

    @property
    def key(self) -> Path:
        """The cluster's secret; see ssi.host.cluster.key."""
        return self.state / "key"

    @property
    def lock(self) -> Path:
        """The lock of any process that works on the cluster, usually the supervisor."""
        return self.state / "lock"

    @property
    def logs(self) -> Path:
        return self.state / "log"

    @property
    def control(self) -> Path:
        """The supervisor's socket."""
        return self.runtime / "control"

    @property
    def clock(self) -> Path:
        """The socket through which a test lets virtual time pass."""
        return self.runtime / "clock"

    @property
    def sockets(self) -> Path:
        """The directory for the sockets of the driver and of the volumes' servers."""
        return self.runtime / "nodes"

    @property
    def groups(self) -> Path:
        """The nodes' process groups, one per line, for `ssi clean`."""
        return self.runtime / "groups"

    def half(self, node: int) -> Path:
        """Return a storage node's mirror disk."""
        return self.root if node == 1 else self.state / f"half_{node}.img"

    @property
    def snapshots(self) -> Path:
        return self.state / "snapshots"

    def read_spec(self) -> ClusterSpec | None:
        """Return the options of the last start; None if there was none, or it is not readable."""
        try:
            return ClusterSpec.from_json(self.spec.read_text())
        except (OSError, ValueError, TypeError, KeyError):
            return None

    def read_kind(self) -> ClusterKind:
        """Return the kind of the last start; the default kind if `read_spec` finds none."""
        spec = self.read_spec()
        return spec.kind if spec else SINGLE_IMAGE

    def read_names(self) -> NodeNames:
        """Return the host names of the last start."""
        spec = self.read_spec()
        return spec.names if spec else NodeNames()

    def data(self, node: int) -> Path:
        """Return a node's data disk."""
        return self.state / f"data_{node}.img"

    def swap(self, node: int) -> Path:
        return self.state / f"swap_{node}"

    def console_log(self, node: int) -> Path:
        return self.logs / f"node{node}.console"

    def driver_log(self, node: int) -> Path:
        """Return the log of the driver's own output: before the console, and on failure."""
        return self.logs / f"node{node}.driver"

    def node_log(self, node: int) -> Path:
        """Return the log of the node's daemons, which is kept when the node dies."""
        return self.logs / f"node{node}.log"

    def programs_log(self, node: int) -> Path:
        """Return the file with the lines that a test's programs have logged in a node."""
        return self.logs / f"node{node}.programs"

    @property
    def captures(self) -> tuple[Path, Path]:
        """The two files to which the switch writes packets in turn."""
        return self.state / "packets.0", self.state / "packets.1"

    @property
    def supervisor_log(self) -> Path:
        return self.logs / "supervisor.log"


def make_runtime(place: ClusterPlace) -> None:
    """Recreate the run-time directory. The caller holds the lock, and has killed the nodes."""
    remove_runtime(place)
    make_own(place.runtime.parent, "XDG_RUNTIME_DIR")
    place.sockets.mkdir(parents=True, mode=0o700)
    place.runtime_link.symlink_to(place.runtime)


def remove_runtime(place: ClusterPlace) -> None:
    """Remove the run-time directory, if any, and its link in the state directory."""
    shutil.rmtree(place.runtime, ignore_errors=True)
    place.runtime_link.unlink(missing_ok=True)


def parse_cluster(text: str) -> int:
    """Return the cluster number in `text`, or raise UsageError."""
    if not re.fullmatch("[0-9]{1,9}", text) or not FIRST_ID <= int(text) <= LAST_ID:
        raise UsageError(
            f"{text!r} is not a cluster number",
            hint=f"clusters are numbered from {FIRST_ID}; `ssi ls` shows the running clusters",
        )
    return int(text)


def _name_state(directory: Path) -> str:
    """Return a name for a state directory.

    A user may have several state directories (`sudo` with and without -H), but one run-time
    directory.
    """
    return f"{zlib.crc32(os.fsencode(directory.resolve())):08x}"


def _list_places(directory: Path, pattern: str) -> list[ClusterPlace]:
    if not directory.is_dir():
        return []
    found = (re.fullmatch(pattern, entry.name) for entry in directory.iterdir() if entry.is_dir())
    return sorted(ClusterPlace(int(name[1])) for name in found if name)


def list_running() -> list[ClusterPlace]:
    """Return the clusters whose runtime directory exists: running, or left by a crash."""
    # The state directory of a running cluster may have been deleted.
    places = {
        *list_kept(),
        *_list_places(runtime_dir(), f"([0-9]{{5}})-{_name_state(state_dir())}"),
    }
    return sorted(place for place in places if place.runtime.is_dir())


def list_kept() -> list[ClusterPlace]:
    """Return the clusters that have a state directory, whether they are running or not."""
    return _list_places(state_dir(), "([0-9]{5})")


def require_running(place: ClusterPlace) -> ClusterPlace:
    """Return `place` if `list_running` includes it, or raise SsiError."""
    if not place.runtime.is_dir():
        raise SsiError(
            f"cluster {place.id} is not running", hint="`ssi ls` shows the running clusters"
        )
    return place


def require_kept(place: ClusterPlace) -> ClusterPlace:
    """Return `place` if its cluster runs or is stopped, or raise SsiError."""
    if not place.spec.exists():
        raise SsiError(f"there is no cluster {place.id}", hint="start one with `ssi start`")
    return place


def _prefer_project(places: list[ClusterPlace]) -> list[ClusterPlace]:
    """Return the clusters of the working directory's project, if it has any; else all."""

    def is_here(spec: ClusterSpec | None) -> bool:
        return bool(spec and not spec.owner and Path(spec.project).parent == Path.cwd())

    with contextlib.suppress(FileNotFoundError):  # the working directory is deleted
        if len(places) > 1:
            return [place for place in places if is_here(place.read_spec())] or places
    return places


def choose_running(cluster: int | None) -> ClusterPlace:
    """Return the given cluster, else the only running cluster."""
    if cluster is not None:
        return require_running(ClusterPlace(cluster))
    running = _prefer_project(list_running())
    if not running:
        raise SsiError("no cluster is running", hint="start one with `ssi start`")
    if len(running) > 1:
        ids = ", ".join(str(place.id) for place in running)
        raise UsageError(
            f"several clusters are running: {ids}",
            hint="give the number of the cluster that you mean",
        )
    return running[0]


def choose_kept(cluster: int | None) -> ClusterPlace:
    """Return the given cluster, else the only running one, else the only stopped one."""
    if cluster is not None:
        return require_kept(ClusterPlace(cluster))
    if list_running():
        return choose_running(None)
    kept = _prefer_project([place for place in list_kept() if place.spec.exists()])
    if not kept:
        raise SsiError(
            "there is no cluster, either running or stopped", hint="start one with `ssi start`"
        )
    if len(kept) > 1:
        ids = ", ".join(str(place.id) for place in kept)
        raise UsageError(f"there are several clusters: {ids}", hint="choose one with -c")
    return kept[0]

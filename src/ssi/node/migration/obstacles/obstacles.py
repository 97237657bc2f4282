# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the reasons why a local process cannot migrate, and words them for the user.

ssid inspects the process first while it runs, so that a refusal does not disturb it, and again when
CRIU has frozen it. CRIU may later report a problem that only it can find, and the process then
stays as well. The other modules of this package contain further checks.
"""

from __future__ import annotations

import asyncio
import collections
import contextlib
import errno
import os
import re
import signal
import socket
import stat
import threading
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import partial
from pathlib import Path

from ssi.node.base import cgroups, features, marks
from ssi.node.base.caller import Caller, parse_caller, read_caller
from ssi.node.base.pids import RANGE
from ssi.node.base.processes import has_flag, is_ending, join_masks, list_pids, read_status
from ssi.node.base.smallfiles import closing_fd, read_bytes, read_record
from ssi.node.base.surviving import surviving
from ssi.node.base.waiting import by_own_thread
from ssi.node.cluster.ics.ics import Ics
from ssi.node.migration.criu.criu import CannotMove
from ssi.node.migration.criu.privileges import find_dropped
from ssi.node.migration.files import kernelfiles, links, locks
from ssi.node.migration.files.links import DELETED
from ssi.node.migration.memory import pagers
from ssi.node.migration.obstacles import (
    datagrams,
    semaphores,
    sharing,
    sockets,
    threads,
    unsupported,
)
from ssi.node.migration.tree import servers, shape, syslog, terminals
from ssi.node.objects.connections.connections import Connections
from ssi.node.objects.devfs.inodes import DIRECTORY
from ssi.node.objects.mount import CONTROL
from ssi.node.objects.unix.peers import UnixSocketInfo, ask_unix
from ssi.node.process.calls.pidfds import find_watchers
from ssi.node.process.calls.remote import RemoteCalls
from ssi.node.process.files.descriptors import SHARED_MEMORY, is_on_root, list_open
from ssi.node.process.files.device import duplicated_socket
from ssi.node.process.files.processset import ProcessSet, Scope
from ssi.node.process.lifecycle.transit import Transit
from ssi.node.process.local.confinement import Usual, find_confinements, find_usual
from ssi.node.process.local.jobcontrol import parent_of
from ssi.node.process.local.pins import BY_ONNODE, find_pin
from ssi.node.process.local.remedies import Obstacle, Remedy
from ssi.node.process.local.signals import may_send
from ssi.node.process.table.inquiries import Inquiry, Reply
from ssi.node.process.table.location import Locator
from ssi.node.userland.root import SYSROOT

STILL_S = 5
"""An inspection that has used no CPU time for this long is blocked on the root file system."""
MOST = 20
"""The most reasons to report. More would be too long to read, or to fit into a message."""
MAX_INSPECTIONS = 10
LOOKS, LOOK_AGAIN_S = 4, 0.3
"""ssid refuses a process after this many checks, this far apart.

A reason may be transient: each call of libssi, for example, opens a Unix socket for a moment.
"""
DEVICES = re.compile(r"/dev/(null|zero|full|random|urandom|ssi|console|tty\w*|pts/\d+)")
STREAMS = f"{DIRECTORY}/.stream"
"""The prefix of the local names of other nodes' pipes (ssi.node.objects.devfs.streams)."""
OURS = f"/proc/{CONTROL}/"
KNOWN = frozenset({"eventfd", "eventpoll", "inotify", "signalfd", "timerfd"})
"""The anonymous inodes that CRIU can restore."""

_CHANGED = frozenset({errno.ENOENT, errno.EBADF, errno.ENOTSOCK, errno.EOPNOTSUPP})
"""The errors if a running process closes or reuses a descriptor during its inspection."""
_SYSV = re.compile(r"/SYSV[0-9a-f]{8}|(/sysroot)?/cluster/sysv\.")
_LINE = re.compile(r"\S+ \S+ \S+ (\S+) \S+ +(/.*)")
_SYSTEM_MOUNT = re.compile(r"/(dev(/pts|/mqueue|/shm)?|devfs|run/ssi(/.*)?)")
_PF_KTHREAD = 0x200000
_ELF_32 = b"\x7fELF\x01"
_SENT_NONE = re.compile(r"scm_fds:\s*0$", re.MULTILINE)


class ListObstacles(Inquiry, kind="obstacles"):
    """Lists the reasons why a process cannot migrate, regardless of the target."""

    WAITS_OUT = Transit.NEW

    caller: Caller
    scope: Scope = Scope.PROCESS


class Obstacles:
    """Inspects local processes, and answers other nodes' requests for an inspection."""

    def __init__(
        self, locator: Locator, remote_calls: RemoteCalls, connections: Connections, ics: Ics
    ) -> None:
        self._remote_calls = remote_calls
        self._locator = locator
        self._connections = connections
        ics.serve(ListObstacles.answered_by(remote_calls.pass_on(self._answer)))

    async def ask(self, pid: int, caller: Caller) -> Sequence[str]:
        """Return why a process on any node cannot migrate; raises CannotMove on an error."""
        return (await ask_about(self._remote_calls, ListObstacles(pid, caller))).obstacles

    async def _answer(self, request: ListObstacles) -> Reply:
        check_right(request.pid, request.caller)
        return Reply(obstacles=await self.find(ProcessSet(request.pid, request.scope)))

    async def find(
        self, processes: ProcessSet, *, to_leave: bool = True, tracer: int = 0
    ) -> list[str]:
        """Return why local processes cannot migrate; raises ProcessLookupError, or CannotMove.

        `to_leave` is false for processes that are only to be saved. `tracer` is the CRIU that has
        frozen them.
        """
        pid = processes.first

        def render(obstacle: Obstacle) -> str:
            return str(obstacle) if to_leave else obstacle.reason

        if absent := list(shape.find_absent(processes, self._locator)):
            return [render(one) for one in absent[:MOST]]
        reasons: dict[int, list[Obstacle]] = {}
        to_inspect = []
        for member in processes.pids:
            with _unless_ended(member, processes):
                pinned = list(self._find_pins(member)) if to_leave else []
                of_threads = [] if tracer else await threads.find_obstacles(member)
                reasons[member] = pinned + of_threads
                to_inspect += [] if of_threads else [member]

        def inspect_all() -> None:
            usual = find_usual(self._locator.parent_proxies.visitors, tracer)
            for member in to_inspect:
                with _unless_ended(member, processes):
                    reasons[member] += self._inspect(member, processes, usual, to_leave=to_leave)

        await _run_unless_blocked(inspect_all)
        found = [
            render(one if member == pid else one.after(f"its descendant {member}:"))
            for member, its in reasons.items()
            for one in its
        ]
        if len(found) > MOST:
            found[MOST:] = [f"and {len(found) - MOST} more reasons"]
        return found

    def _find_pins(self, pid: int) -> Iterator[Obstacle]:
        body = self._locator.bodies.find(pid)
        if command := BY_ONNODE if body and body.now.pinned else find_pin(pid):
            yield Obstacle(f"the process is pinned by `{command}` (use `migrate --unpin`)")
        if reason := marks.find_obstacle(pid, f"node{self._locator.node}"):
            yield Obstacle(reason)
        if body is None and pid >= RANGE and (lost := find_lost(pid)):
            yield Obstacle(
                f"the process has dropped {lost}, so it could not return to its home node"
            )

    def _inspect(
        self, pid: int, processes: ProcessSet, usual: Usual, *, to_leave: bool
    ) -> list[Obstacle]:
        node = self._locator.node
        if pid < RANGE or has_flag(pid, _PF_KTHREAD):
            return [Obstacle(f"the process is a kernel thread or a system process of node{node}")]
        if not to_leave:
            return list_obstacles(pid, node, usual, processes=processes, to_leave=False)
        return list_obstacles(pid, node, usual, self._find_ties, processes=processes)

    def _find_ties(self, pid: int, processes: ProcessSet) -> list[Obstacle]:
        found = list(self._connections.find_obstacles(pid, processes))
        for fd, target in () if features.FIFOS else list_open(pid):
            if target.startswith("/") and Path(f"/proc/{pid}/fd/{fd}").is_fifo():
                reason = f"descriptor {fd} is a FIFO, and this kernel lacks the feature 'fifos'"
                found.append(Obstacle(reason))
        if not features.FLOCKS:
            found += locks.find_unsupported(locks.list_locks(pid), self._locator.node)
        if self._locator.bodies.find(pid):
            # A parent keeps a child proxy, which exits only with the process.
            found += (
                Obstacle(
                    f"process {other} has a pidfd that could report the migration as an exit",
                    Remedy.AWAIT_PIDFD,
                )
                for other in find_watchers(pid, processes)
                if other != parent_of(pid) and not _is_pager(other)
            )
        return found


def _unless_ended(member: int, processes: ProcessSet) -> contextlib.suppress:
    """Skip the rest of a block for a descendant that has exited."""
    return contextlib.suppress(*(() if member == processes.first else (ProcessLookupError,)))


def _is_pager(pid: int) -> bool:
    """Return whether a process is a pager, whose exit a migration waits for; raises OSError."""
    return os.readlink(f"/proc/{pid}/exe").endswith(pagers.PROGRAM)


async def _run_unless_blocked(look: Callable[[], None]) -> None:
    """Run an inspection in a thread; raises CannotMove if the thread blocks.

    The inspection may block on the memory of a process for as long as the root file system does.
    """
    clocks: list[int] = []

    def run() -> None:
        clocks.append(time.pthread_getcpuclockid(threading.get_ident()))
        look()

    task = asyncio.ensure_future(by_own_thread(run))
    used: collections.deque[float] = collections.deque(maxlen=STILL_S)
    try:
        while not (await asyncio.wait([task], timeout=1))[0]:
            with surviving("read a thread's clock", errno.EINVAL):  # it has just exited
                used.extend(map(time.clock_gettime, clocks))
            if len(used) == STILL_S and used[0] == used[-1]:
                raise CannotMove(
                    "the process is blocked on the root file system; try again", number=errno.EAGAIN
                )
        task.result()
    finally:
        task.cancel()


async def ask_about(remote_calls: RemoteCalls, request: Inquiry) -> Reply:
    """Return the reply of the node that has a process; raises CannotMove for an errno."""
    reply = await remote_calls.ask_where(request)
    raise_refusal(request.pid, reply)
    return reply


def raise_refusal(pid: int, reply: Reply) -> None:
    """Raise CannotMove if the node of a process has answered with an errno."""
    if reply.error == errno.ESRCH:
        raise CannotMove(f"there is no process {pid}", number=reply.error)
    if reply.error:
        raise CannotMove(f"{pid}: {reply.text}", number=reply.error)


def check_right(pid: int, caller: Caller) -> None:
    """Raise CannotMove unless `caller` may signal the process; raises ProcessLookupError."""
    if not may_send(0, caller, read_caller(pid), same_session=False):
        raise CannotMove("the process belongs to another user", number=errno.EPERM)


def find_lost(pid: int) -> str:
    """Return the dropped privileges that a process would need for a return migration.

    Raises ProcessLookupError.
    """
    return find_dropped(parse_caller(read_status(pid), has_user_namespace=False))


def list_obstacles(
    pid: int,
    node: int,
    usual: Usual,
    find_more: Callable[[int, ProcessSet], Iterable[Obstacle]] = lambda *_: (),
    *,
    processes: ProcessSet | None = None,
    to_leave: bool = True,
) -> list[Obstacle]:
    """Return why process `pid` cannot leave this node, `node`; raises ProcessLookupError."""
    processes, change = processes or ProcessSet(pid), None
    found: list[Obstacle] = []
    for left in reversed(range(MAX_INSPECTIONS)):
        found, change = [], None
        for find in _list_finders(pid, node, usual, processes, find_more, to_leave=to_leave):
            try:
                found += find()
            except OSError as error:
                if error.errno not in _CHANGED and not isinstance(error, ProcessLookupError):
                    raise
                change = error
                if left:  # the last pass continues, to find the lasting reasons
                    break
        if not change:
            break
        processes = processes.look_again()
        if is_ending(pid) or pid not in processes.pids:
            raise ProcessLookupError(errno.ESRCH, f"there is no process {pid}") from change
    # A busy server may close a connection during each pass. The check after the freeze decides.
    if change and usual.tracer:
        found.append(Obstacle(f"the process cannot be inspected: {change}"))
    return list(dict.fromkeys(found))


def _list_finders(
    pid: int,
    node: int,
    usual: Usual,
    processes: ProcessSet,
    find_more: Callable[[int, ProcessSet], Iterable[Obstacle]],
    *,
    to_leave: bool,
) -> Iterator[Callable[[], Iterable[Obstacle]]]:
    """Yield the checks of one pass. Each returns obstacles, or raises OSError."""
    yield partial(_find_confinements, pid, usual)
    yield partial(_find_states, pid, usual)
    if _has_usual_paths(pid, usual):
        yield partial(_find_directory, pid, node, processes, to_leave=to_leave)
        yield partial(_find_descriptors, pid, node, processes, to_leave=to_leave)
        yield partial(_find_mappings, pid, node, processes)
        yield partial(links.find_obstacles, pid, processes)
    yield partial(unsupported.find_obstacles, pid, processes)
    yield partial(sharing.find_obstacles, pid, processes)
    yield partial(datagrams.find_obstacles, pid, processes, is_frozen=bool(usual.tracer))
    if pid != processes.first:
        yield partial(shape.find_obstacles, pid, processes)
    if processes.scope.has_shared_objects:
        yield partial(terminals.find_obstacles, pid, processes)
        yield partial(servers.find_obstacles, pid, node, processes)
    yield partial(find_more, pid, processes)


def _find_confinements(pid: int, usual: Usual) -> Iterator[Obstacle]:
    return (Obstacle(reason, Remedy.LEAVE_SANDBOX) for reason in find_confinements(pid, usual))


def _has_usual_paths(pid: int, usual: Usual) -> bool:
    """Return whether a process's paths mean the same files to ssid."""
    try:
        return _inode(f"/proc/{pid}/ns/mnt") in usual.namespaces["mnt"] and _root_of(pid) == "/"
    except (FileNotFoundError, ProcessLookupError):
        return True  # the process is exiting, which the next check reports


def _inode(path: str) -> int:
    return Path(path).stat().st_ino


def _root_of(pid: int) -> str:
    return os.readlink(f"/proc/{pid}/root")


def _find_directory(
    pid: int, node: int, processes: ProcessSet, *, to_leave: bool
) -> Iterator[Obstacle]:
    directory = Path(f"/proc/{pid}/cwd")
    if kernelfiles.parse(name := os.readlink(directory)):
        if not kernelfiles.can_reopen(pid, "cwd", processes, to_leave=to_leave):
            yield Obstacle(
                f"its working directory is local to node{node}: {name}", Remedy.AWAIT_CHDIR
            )
        return
    status = directory.stat()
    if _moves_along(directory, status):
        return
    if not os.path.ismount(f"{directory}/.") or not _is_mounted_everywhere(pid, name):
        what = _describe_own(directory, node, status)
        yield Obstacle(f"its working directory is {what}", Remedy.AWAIT_CHDIR)


def _is_mounted_everywhere(pid: int, path: str) -> bool:
    """Return whether a mount point is one that each node has, such as /dev/shm, or is a volume.

    Any other file system, even NFS or GFS2, may be mounted on this node alone.
    """
    if _SYSTEM_MOUNT.fullmatch(path):
        return True
    with closing_fd(os.open(f"/proc/{pid}/cwd", os.O_PATH | os.O_CLOEXEC)) as fd:
        mount = read_bytes(f"/proc/self/fdinfo/{fd}").partition(b"mnt_id:")[2].split()[0]
    lines = map(bytes.split, read_bytes(f"/proc/{pid}/mountinfo").splitlines())
    return any(one[0] == mount and one[one.index(b"-") + 1] == b"virtiofs" for one in lines)


def _moves_along(link: Path, status: os.stat_result) -> bool:
    """Return whether a file that a process has is the same, or not needed, on another node."""
    if stat.S_ISDIR(status.st_mode) and status.st_dev == SYSROOT.stat().st_dev:
        os.access(f"{link}/..", os.F_OK)  # makes the kernel follow another node's rename
    # If another node has removed or renamed the file, the first lookup tells this node so.
    return any(_is_everywhere(os.readlink(link), status) for _ in range(2))


def _is_everywhere(path: str, status: os.stat_result) -> bool:
    if path.endswith(DELETED) or _is_unlinked(status):
        if _is_nameless(status):
            return False
        return status.st_dev == SYSROOT.stat().st_dev or path.startswith("/memfd:")
    return is_on_root(path.removeprefix(str(SYSROOT)), status)


def _is_nameless(status: os.stat_result) -> bool:
    """Return whether a file missing from its path is a directory, which cannot be linked there."""
    return stat.S_ISDIR(status.st_mode) and status.st_nlink > 0


def _is_unlinked(status: os.stat_result) -> bool:
    """Return whether a file has no name: /proc shows "/" for such a file opened by its handle."""
    return stat.S_ISREG(status.st_mode) and not status.st_nlink


def _describe_own(link: Path, node: int, status: os.stat_result) -> str:
    path = os.readlink(link)
    if path.endswith(DELETED) and _is_nameless(status) and status.st_dev == SYSROOT.stat().st_dev:
        return f"a directory that another node has renamed: {path.removesuffix(DELETED)}"
    return f"local to node{node}: {path}"


def _find_states(pid: int, usual: Usual) -> Iterator[Obstacle]:
    fields = read_status(pid)
    if fields["State"][0] in "ZX":
        raise ProcessLookupError(errno.ESRCH, f"process {pid} has ended")
    if (tracer := int(fields["TracerPid"][0])) not in {0, usual.tracer}:
        yield Obstacle(f"the process is being traced by process {tracer}", Remedy.DETACH_DEBUGGER)
    if join_masks(fields, "SigPnd", "ShdPnd") >> (signal.SIGTRAP - 1) & 1:
        yield Obstacle("the process has a pending SIGTRAP")
    yield from semaphores.find_obstacles(pid)
    yield from _find_pause(pid)
    # An unpatched kernel does not report this (image/kernel/patches/proc-tracing.patch).
    if fields.get("Tracing") != ["0"]:
        for traced in _find_traced(pid):
            yield Obstacle(f"the process is tracing process {traced}", Remedy.DETACH_DEBUGGER)
    with Path(f"/proc/{pid}/exe").open("rb") as program:
        if program.read(len(_ELF_32)) == _ELF_32:
            yield Obstacle("the process is a 32-bit program")


def _find_pause(pid: int) -> Iterator[Obstacle]:
    if Path(cgroups.path_of(pid)).name == cgroups.PAUSED:
        yield Obstacle("`ssi fault pause` has frozen the process", Remedy.RESUME)


def _find_traced(pid: int) -> Iterator[int]:
    wanted = f"\nTracerPid:\t{pid}\n"
    for other in list_pids():
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            if wanted in read_record(f"/proc/{other}/status"):
                yield other


def _find_descriptors(
    pid: int, node: int, processes: ProcessSet, *, to_leave: bool
) -> Iterator[Obstacle]:
    targets, own = dict(processes.opened[pid]), processes.sockets
    ends: dict[int, UnixSocketInfo] = {}
    for fd, target in targets.items():
        with contextlib.suppress(FileNotFoundError):
            if kernelfiles.parse(target):
                if not kernelfiles.can_reopen(pid, f"fd/{fd}", processes, to_leave=to_leave):
                    yield Obstacle(
                        f"descriptor {fd} is local to node{node}: {target}", Remedy.AWAIT_CLOSE
                    )
            elif what := _describe(
                Path(f"/proc/{pid}/fd/{fd}"), target, node, processes, to_leave=to_leave
            ):
                yield what.after(f"descriptor {fd} is")
            elif to_leave and target.startswith("socket:"):
                ends[fd] = ask_unix(_number(target))
    connected = {
        fd: end
        for fd, end in ends.items()
        if (end.peer or end.is_half(own)) and not syslog.is_client(_number(targets[fd]), processes)
    }
    yield from _find_in_pairs(pid, connected, processes)
    yield from locks.find_obstacles(pid, processes)


def _number(target: str) -> int:
    return int(target.partition("[")[2].rstrip("]"))


def _find_in_pairs(
    pid: int, ends: Mapping[int, UnixSocketInfo], processes: ProcessSet
) -> Iterator[Obstacle]:
    """Yield the reasons why these ends of socket pairs, given by descriptor, cannot migrate."""
    for fd, others in processes.find_sharers(pid, ends).items():
        # The socket's data would go to the moved process, even if another process waits to read.
        if users := sorted({other for other, _ in others}):
            more = f" and {len(users) - 1} more also have" if len(users) > 1 else " also has"
            yield Obstacle(
                f"descriptor {fd} is a Unix socket that process {users[0]}{more} open (try "
                "`--tree` on a common ancestor)"
            )
    for fd, end in ends.items():
        if not end.is_half(processes.sockets):
            continue
        if not _SENT_NONE.search(read_record(f"/proc/{pid}/fdinfo/{fd}")):
            yield Obstacle(
                f"descriptor {fd} is a Unix socket with descriptors in transit that have not been "
                "received yet",
                Remedy.WAIT,
            )
        with duplicated_socket(pid, fd) as one:
            has_credentials = one.getsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED)
        if has_credentials:
            yield Obstacle(
                f"descriptor {fd} is a Unix socket that receives credentials (SO_PASSCRED)",
                Remedy.MOVE_TREE,
            )


def _describe(
    path: Path, target: str, node: int, processes: ProcessSet, *, to_leave: bool
) -> Obstacle | None:
    if target.startswith("socket:"):
        return sockets.find_obstacle(path, _number(target), processes, to_leave=to_leave)
    if target.startswith(("anon_inode:", "pidfd:")):
        kind = target.removeprefix("anon_inode:").strip("[]").partition(":")[0]
        what = "" if kind in KNOWN else f"of an unsupported type: {kind}"
    else:
        what = _describe_file(path, target, node, processes)
    return Obstacle(what, Remedy.AWAIT_CLOSE) if what else None


def _describe_file(path: Path, target: str, node: int, processes: ProcessSet) -> str:
    is_recreated = processes.scope.has_shared_objects and target in terminals.MASTERS
    # Skip ssid's own files: a process that reads its own cantmove has that file open, and would
    # read nothing.
    if target.startswith(("pipe:", OURS)) or is_recreated:
        return ""
    status = path.stat()
    is_device = stat.S_ISCHR(status.st_mode) or stat.S_ISBLK(status.st_mode)
    if is_device or target.startswith(STREAMS):
        return _describe_device(target, status)
    if _moves_along(path, status) or stat.S_ISFIFO(status.st_mode):
        return ""
    return _describe_own(path, node, status)


def _describe_device(target: str, status: os.stat_result) -> str:
    if status.st_dev not in {Path(directory).stat().st_dev for directory in ("/dev", "/dev/pts")}:
        kind = "pipe" if stat.S_ISFIFO(status.st_mode) else "device"
        return f"the {kind} {target} of another node"
    return "" if DEVICES.fullmatch(target) else f"the device {target}"


def _find_mappings(pid: int, node: int, processes: ProcessSet) -> Iterator[Obstacle]:
    seen = set()
    for line in os.fsdecode(processes.read_maps(pid)).splitlines():
        found = _LINE.fullmatch(line)
        if found is None or found[2] in seen or (found[1], found[2]) in processes.on_root:
            continue
        seen.add(path := found[2])
        if _SYSV.match(path):
            yield Obstacle("the process has System V shared memory attached", Remedy.AWAIT_DETACH)
        elif _is_mapped_from_root(found[1], path):
            processes.on_root.add((found[1], path))
        elif not path.startswith(("/dev/zero", "/memfd:")):
            reason = f"the process has mapped a file that is local to node{node}: {path}"
            yield Obstacle(reason, Remedy.AWAIT_UNMAP)


def _is_mapped_from_root(device: str, path: str) -> bool:
    if path.startswith(SHARED_MEMORY):
        status = SYSROOT.stat()
        return device == f"{os.major(status.st_dev):02x}:{os.minor(status.st_dev):02x}"
    if path.startswith("/dev/"):
        return False
    # The inode in the line is the file's; a renamed file is as good as deleted.
    return path.endswith(DELETED) or os.access(f"{SYSROOT}{path}", os.F_OK)

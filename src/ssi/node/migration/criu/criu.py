# SPDX-License-Identifier: GPL-2.0-or-later
"""The command lines and environment with which ssid runs CRIU."""

from __future__ import annotations

import asyncio
import contextlib
import enum
import errno
import os
import re
import secrets
import shutil
import struct
from collections.abc import Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.tools import BIN, OWN_PATH
from ssi.node.base.processes import URGENT, start_process
from ssi.node.base.scripts import read_script
from ssi.node.base.settings import UML, name_hypervisor
from ssi.node.base.smallfiles import replace_file
from ssi.node.ioproxy.program import close_all
from ssi.node.migration.criu.rewrite import find_port
from ssi.node.process.files.processset import Scope
from ssi.node.process.local.remedies import Remedy
from ssi.node.process.table.inquiries import Refusal
from ssi.node.userland.launcher import Program
from ssi.node.userland.root import SYSROOT, script_argv

PROGRAM = f"{BIN}/criu"
DIRECTORY = "/usr/lib/ssi/criu"
ENTER = "/run/ssi/enter"
"""The tool that runs a program in another mount namespace, copied from GFS2 into memory.

The copy never waits for the root file system, and starts in a third of nsenter's time.
"""
VARIABLE = "SSI_MOVE"
PLACE = "SSI_PLACE"
LINE = "SSI_LINE"
PAGES = "SSI_PAGES"
TREE = "SSI_TREE"
PARENT = "parent"
"""The subdirectory of the images in which CRIU looks for the pages that an image omits."""
FOLLOWING = "following"
"""A file next to the images that lists the pages that bypass CRIU (native/criu/bypass.c).

Each entry is an address and a page count.
"""


class TransferMode(enum.IntEnum):
    """How the memory of a process is transferred."""

    BY_CRIU = 0
    AT_ONCE = 1
    """Large mappings are sent straight from the process's memory, after CRIU's pages."""
    LATER = 2
    """The process resumes first, and the pager fetches its pages (post-copy)."""


KNOWN = Path("/run/ssi/public/criu.kdat")
"""CRIU's cached findings about this kernel: probing would take a tenth of a second each time."""

_TOP, _TOP_OF_UML = 0x7FFFFFFFF000, 0x7F8000000000
"""The end of a process's address space. CRIU assumes the first value for all x86-64 kernels."""

_ROOTS_PROGRAM = SYSROOT / PROGRAM.lstrip("/")
_ROOTS_ENTER = SYSROOT / "usr/lib/ssi/enter"

PROC = "/run/ssi/proc"
"""The kernel's own procfs.

The cluster's /proc treats a process that has returned to its home node as remote for a second.
"""
OWN_FILES = f"{PROC}/self/fd"

COMMON = (
    "--no-default-config",
    "--shell-job",
    "--proc-dir",
    PROC,
    "--manage-cgroups=ignore",
    "--libdir",
    DIRECTORY,
    "--log-file",
    "log",
    "--verbosity=2",
)

BY_INODE = ".ssi-inode:"
"""A prefix for paths in the images, followed by the file's inode (native/criu/unlinked.c)."""
_BY_INODE = re.compile(rf"{re.escape(BY_INODE)}\d+")
KERNEL_FILE = ".ssi-kernel:"
"""A prefix for paths of /proc or /sys, followed by the offset (native/criu/kernelfiles.c)."""
_NOT_REOPENED = re.compile(rf"{re.escape(KERNEL_FILE)}\d+(.*) on restore: (.*)")
_NOT_THERE = re.compile(rf"{_BY_INODE.pattern}(.*) on restore: (?:No such file|Stale file handle)")
_NOT_BOUND = re.compile(r"Can't bind id .* addr (.*): (?:No such file|Stale file handle)")
_PORT_TAKEN = re.compile(r"Can't bind inet socket \(id (\d+)\): Address already in use")

IMAGES = 3
"""CRIU's descriptor of the images' directory, which is outside CRIU's mount namespace."""


class CannotMove(Refusal):
    """A migration, checkpoint or restart is refused or has failed."""

    code = "cannot-move"

    @classmethod
    def after(cls, words: str, error: OSError | SsiError) -> CannotMove:
        """Return a refusal that gives `error` as its cause, and keeps that error's remedy."""
        return cls(f"{words}: {error}", hint=error.hint if isinstance(error, SsiError) else None)


class Changed(CannotMove):
    """The process or its surroundings changed during the migration. Another attempt may succeed."""


def environment(move: str, scope: Scope = Scope.PROCESS) -> dict[str, str]:
    # Fault 130 disables hardware breakpoints, which UML lacks.
    return {
        VARIABLE: move,
        "CRIU_FAULT": "130",
        "PATH": OWN_PATH,
        **({TREE: "1"} if scope.has_descendants else {}),
    }


async def learn_kernel() -> None:
    """Have CRIU probe this kernel, once for each installed CRIU.

    Raises CannotMove if the root file system has no CRIU.
    """
    try:
        # In a thread, because the root file system may be blocked.
        installed = await asyncio.to_thread(_ROOTS_PROGRAM.stat)
    except FileNotFoundError:
        raise CannotMove(
            "CRIU is not installed in this root file system",
            hint=f"{PROGRAM} has been removed",
            number=errno.EOPNOTSUPP,
        ) from None
    with contextlib.suppress(FileNotFoundError):
        if KNOWN.stat().st_mtime > installed.st_ctime:
            return
    entered = Path(f"{ENTER}.{secrets.token_hex(4)}")
    await asyncio.to_thread(shutil.copy, _ROOTS_ENTER, entered)
    entered.rename(ENTER)
    script = read_script("probe-kernel.sh")
    process = await asyncio.create_subprocess_exec(
        *script_argv('exec unshare --mount sh -c "$@"', script, "sh", PROGRAM),
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    known, output = await process.communicate()
    if not known:
        lines = output.decode(errors="replace").strip().splitlines() or ["criu check failed"]
        raise CannotMove(f"CRIU does not work on this kernel: {lines[-1]}")
    if name_hypervisor() == UML:
        known = known.replace(struct.pack("<Q", _TOP), struct.pack("<Q", _TOP_OF_UML))
    replace_file(KNOWN, known)


def dump(move: str, pid: int, scope: Scope, directory: Path, mode: TransferMode) -> int:
    """Start a dump of `pid` into `directory`; return CRIU's PID, which is to be reaped.

    When CRIU is loaded, the plugin requests the connection for the memory. The plugin also reports
    the result of the dump.
    """
    option = "--lazy-pages" if mode == TransferMode.LATER else "--page-server"
    fds = [
        os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC),
        os.open(os.devnull, os.O_RDONLY | os.O_CLOEXEC),
    ]
    line = str(fds[-1])
    variables = {**environment(move, scope), LINE: line}
    if mode != TransferMode.BY_CRIU:
        fds.append(os.open(directory / FOLLOWING, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))
        variables[PAGES] = f"{fds[-1]},{int(mode == TransferMode.LATER)}"
    try:
        # Outside the seccomp filter: the kernel reveals a filter only to an unfiltered process.
        started = start_process(
            [
                ENTER,
                "-t",
                f"/proc/{pid}/ns/time",
                f"/proc/{pid}/ns/mnt",
                PROGRAM,
                "dump",
                "--tree",
                str(pid),
                "--images-dir",
                f"{OWN_FILES}/{fds[0]}",
                *([] if scope.has_descendants else ["--skip-children"]),
                "--external-ttys",
                "--leave-running",
                "--network-lock=skip",
                "--ghost-limit=64M",
                "--link-remap",
                "--file-locks",
                "--tcp-established",
                option,
                "--ps-socket",
                line,
                *COMMON,
            ],
            variables,
            fds=fds,
            log_path=os.devnull,
        )
    finally:
        close_all(fds)
    os.setpriority(os.PRIO_PROCESS, started, URGENT)
    return started


def restore(directory: Path, pid: int, scope: Scope, *, lazy: bool = False) -> Program:
    """Return the program that becomes process `pid`, given the images' directory.

    With `lazy` a pager fetches the memory later; otherwise the memory is in the images.
    """
    # CRIU must not free the pages that it has read if a child's image refers to them.
    frees = [] if (directory / PARENT).exists() else ["--auto-dedup"]
    argv = [
        PROGRAM,
        "restore",
        "--images-dir",
        f"{OWN_FILES}/{IMAGES}",
        "--restore-detached",
        "--restore-in-place",
        *(["--lazy-pages"] if lazy else frees),
        "--file-locks",
        "--tcp-established",
        *COMMON,
    ]
    # CRIU ends by giving each thread the nice value of its image.
    return Program(
        argv,
        {**environment(directory.name, scope), PLACE: str(pid)},
        pid=pid,
        nice=URGENT,
    )


@contextlib.contextmanager
def opened(directory: Path) -> Iterator[tuple[list[int], list[int]]]:
    """Yield the descriptors for the CRIU that restores these images, and their numbers in CRIU."""
    images = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
    try:
        yield [null, null, null, images], [0, 1, 2, IMAGES]
    finally:
        close_all([images, null])


def read_failure(directory: Path) -> CannotMove:
    """Return the errors of CRIU's log as a refusal of one line."""
    try:
        text = (directory / "log").read_text(errors="replace")
    except OSError:
        return CannotMove("CRIU did not start")
    errors = re.findall(r"Error \([^)]*\): (.*)", text)
    for pattern, words in (
        (_NOT_THERE, "its file {} was renamed or removed during the migration"),
        (_NOT_REOPENED, "its file {} cannot be opened on the target node: {}"),
        (_NOT_BOUND, "its Unix socket {} has been replaced or removed"),
    ):
        if lost := pattern.search(text):
            return CannotMove(words.format(*lost.groups()))
    if taken := _PORT_TAKEN.search(text):
        port = find_port(directory, int(taken[1]))
        return CannotMove(f"its port {port} is in use on the target node", hint=Remedy.OTHER_NODE)
    if re.search(r"Can't restore .* queue data", text):
        return CannotMove(
            "the target node has no room for the data in the process's TCP buffers (raise "
            "net.ipv4.tcp_mem there)"
        )
    useful = [_BY_INODE.sub("", line) for line in errors if "FAILED" not in line]
    return CannotMove("; ".join(dict.fromkeys(useful)) or "CRIU failed")

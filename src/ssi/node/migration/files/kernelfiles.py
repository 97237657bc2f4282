# SPDX-License-Identifier: GPL-2.0-or-later
"""Migrates open files and directories of /proc and /sys, which the target reopens by name.

The process then reads what it would get by opening the same path there. CRIU opens these files
without privileges (native/criu/kernelfiles.c), so only world-readable files can migrate.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path
from typing import NamedTuple

from ssi.node.base.pids import origin_of
from ssi.node.base.processes import read_status
from ssi.node.base.smallfiles import read_record
from ssi.node.migration.criu.criu import KERNEL_FILE
from ssi.node.migration.criu.images import CriuImage, edit
from ssi.node.migration.criu.rewrite import NAME, REGULAR, SIZE
from ssi.node.objects.mount import CONTROL, PROC
from ssi.node.process.files.processset import ProcessSet

_PATH = re.compile(
    rf"(?:(?P<mount>{PROC.path}|{PROC.behind})(?:/(?P<pid>\d+))?|(?P<sys>/sys/fs/cgroup|/sys))"
    r"(?P<rest>/.*?)??(?: \(deleted\))?"
)
_OF_ANY_PROCESS = re.compile(
    r"(/task(/(?P<thread>\d+))?)?(/(stat|statm|status|cmdline|comm|cgroup|limits|schedstat))?"
)
"""The parts of /proc/PID that every node serves to every user."""
_OF_ITSELF = re.compile(r"/(mounts|mountinfo|maps|smaps|smaps_rollup|net(/.*)?)")

_POSITION, _MODE = 3, 10
"""Fields of CRIU's images/regfile.proto."""
_NO_SEEK = 2**64 - 1
_REMAPS, _REMAP_TYPE, _DEAD_PROCESS = "remap-fpath.img", 3, 2


class KernelPath(NamedTuple):
    """A path in /proc or /sys, split into the mount point, the PID and the rest."""

    mount: str
    pid: int
    """The process that the file describes; 0 for a file of the whole system."""
    rest: str

    def locate(self, moving: Collection[int]) -> str:
        """Return the path on the target, to which the processes `moving` go."""
        if not self.pid:
            return f"{self.mount}{self.rest}"
        # Only the cluster's /proc has the processes that stay behind.
        return f"{PROC.behind if self.pid in moving else PROC.path}/{self.pid}{self.rest}"


def parse(name: str) -> KernelPath | None:
    """Return the parts of a link's text in /proc/PID/fd, if the file is in /proc or /sys."""
    found = _PATH.fullmatch(name)
    if found is None or name.startswith(f"{PROC.path}/{CONTROL}/"):
        return None
    return KernelPath(found["mount"] or found["sys"], int(found["pid"] or 0), found["rest"] or "")


def is_portable(path: KernelPath, holder: int, moving: Collection[int], *, to_leave: bool) -> bool:
    """Return whether the path will refer to the same process, if any, when CRIU opens it."""
    if not path.pid or (path.pid == holder and _OF_ITSELF.fullmatch(path.rest)):
        return True
    if not (found := _OF_ANY_PROCESS.fullmatch(path.rest)):
        return False
    if path.pid in moving:
        return found["thread"] in {None, str(path.pid)}  # CRIU creates the other threads later
    return path.pid == 1 or (to_leave and bool(origin_of(path.pid)))


def can_reopen(pid: int, entry: str, processes: ProcessSet, *, to_leave: bool) -> bool:
    """Return whether CRIU can reopen the file at /proc/PID/ENTRY; may wait for ssid's /proc."""
    link, root = Path(f"/proc/{pid}/{entry}"), f"/proc/{pid}/root"
    path = parse(os.readlink(link))
    if path is None or not is_portable(path, pid, processes.pids, to_leave=to_leave):
        return False
    if path.pid and _is_thread(path.pid):
        return False
    # The kernel shows the access mode as the mode of the link.
    if entry != "cwd" and link.lstat().st_mode & stat.S_IWUSR:
        return False
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):  # its process has exited
        status = link.stat()
        Path(f"{root}{path.locate(processes.pids)}").lstat()
        is_mounted_over = status.st_dev != Path(f"{root}{path.mount}").stat().st_dev
        return bool(status.st_mode & stat.S_IROTH) and not is_mounted_over
    return False


def find_half_read(
    frozen: ProcessSet, earlier: Mapping[int, Collection[tuple[int, str]]]
) -> Iterator[str]:
    """Yield the files that frozen processes have just opened and are reading; raises OSError.

    The rest of a partly read text would not match its beginning, and another process may exit
    before the restore.
    """
    for pid, opened in frozen.opened.items():
        for fd, name in set(opened).difference(earlier.get(pid, ())):
            if path := parse(name):
                is_begun = _has_offset(pid, fd) and Path(f"/proc/{pid}/fd/{fd}").is_file()
                if is_begun or path.pid not in {0, *frozen.pids}:
                    yield f"process {pid} is in the middle of reading {name}"


def _is_thread(pid: int) -> bool:
    """Return whether an ID is of a local thread other than the first, which no other node finds."""
    with contextlib.suppress(ProcessLookupError):
        return read_status(pid)["Tgid"] != [str(pid)]
    return False


def _has_offset(pid: int, fd: int) -> bool:
    return read_record(f"/proc/{pid}/fdinfo/{fd}").split()[1] != "0"


def mark_in_images(pids: Collection[int], directory: Path) -> None:
    """Have CRIU's plugin open these files, whose size and mode may differ on the target."""
    for entry in edit(directory, "files.img"):
        for file in entry.inner(REGULAR):
            if path := parse(os.fsdecode(file.text(NAME))):
                name = f"/{KERNEL_FILE}{file.number(_POSITION)}{path.locate(pids)}"
                file.set(NAME, os.fsencode(name))
                file.set(_POSITION, _NO_SEEK)
                file.drop(SIZE, _MODE)
    if (directory / _REMAPS).exists():
        # CRIU treats a migrated process as dead, and would fork another with its PID.
        remaps = CriuImage(directory / _REMAPS)
        remaps.entries = [one for one in remaps.entries if one.number(_REMAP_TYPE) != _DEAD_PROCESS]
        remaps.save()

# SPDX-License-Identifier: GPL-2.0-or-later
"""The builder: runs a script as root in a UML kernel that has a distribution's files in memory.

The script's result is one file. builder.sh is the kernel's init program.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import stat
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.build import cpio
from ssi.host.build.oneoff import boot_once, render_tail
from ssi.host.build.plan import full_disk
from ssi.host.disk import make_blank
from ssi.host.nodes.specs import Boot, Disk

INIT = Path(__file__).with_name("builder.sh")
HOME = "/.build"
"""The directory of our own files in the builder."""
MEMORY_MIB = 768
"""Files that do not fit go to swap."""
SIZE = "size "

DEADLINE_S = 600.0
SLOWEST = 1 << 20
"""The lowest expected rate in bytes per second; a large job gets a later deadline."""


class Job(Value):
    """A shell script that writes its result to descriptor 9, and the files that it needs."""

    script: str
    files: Iterable[cpio.Entry]
    """The root directory, with /bin/sh and Debian's Essential programs."""
    room: int
    """The maximum size in bytes of the files and of the result."""
    data: Path | None = None
    """A tar that is unpacked in HOME. Unlike `files`, it need not fit into the memory."""


def list_entries(
    tar: tarfile.TarFile, is_wanted: Callable[[tarfile.TarInfo], bool]
) -> Iterator[cpio.Entry]:
    """Yield a tar's members as entries owned by root. Read each entry before taking the next."""
    for member in tar:
        path, mode = make_absolute(member.name), stat.S_IMODE(member.mode)
        if path == "/" or not is_wanted(member):
            continue
        if member.isdir():
            yield cpio.make_directory(path, mode)
        elif member.issym():
            yield cpio.make_link(path, member.linkname)
        elif member.islnk():
            yield cpio.make_link(path, make_absolute(member.linkname))
        elif member.isreg() and (file := tar.extractfile(member)):
            yield cpio.Entry(path, stat.S_IFREG | mode, file.read)


def make_absolute(name: str) -> str:
    """Return the absolute path of a tar member."""
    return os.path.normpath("/" + name.lstrip("/"))


def _list_files(job: Job) -> Iterator[cpio.Entry]:
    yield from map(cpio.make_directory, (HOME, "/dev", "/proc", "/sys"))
    yield cpio.make_character_device("/dev/console", 5, 1)
    yield cpio.make_file(f"{HOME}/init", INIT.read_bytes, executable=True)
    yield cpio.make_file(f"{HOME}/job", job.script.encode)
    yield from job.files


@contextlib.contextmanager
def scratch_directory(work: Path) -> Iterator[Path]:
    """Yield an empty directory in `work`, after removing those that killed builds have left."""
    for old in work.glob("scratch-*"):
        shutil.rmtree(old)
    with tempfile.TemporaryDirectory(prefix="scratch-", dir=work) as name:
        yield Path(name)


def run_job(
    job: Job,
    kernel: Path,
    scratch: Path,
    target: Path,
    on_phase: Callable[[str], None] = lambda _: None,
) -> str:
    """Write the job's result to `target`; return the console's output, or raise BuildError."""
    ramdisk, result, swap = (scratch / name for name in ("ramdisk", "result", "swap"))
    with ramdisk.open("wb") as file:
        cpio.write_in_order(_list_files(job), file)
    for path in result, swap:
        make_blank(path, job.room)
    disks = [Disk(result), Disk(swap)]
    if job.data:
        disks.append(Disk(job.data, is_read_only=True))

    def hear(text: str) -> None:
        if text.startswith(SIZE):
            os.truncate(result, int(text.removeprefix(SIZE)))
        else:
            on_phase(text)

    log = target.with_name("console.log")
    deadline_s = DEADLINE_S + job.room / SLOWEST
    # The default, ramfs, has no extended attributes, and cannot swap.
    boot = Boot(
        kernel, ramdisk, f"{HOME}/init", disks, MEMORY_MIB, deadline_s, ["rootfstype=tmpfs"]
    )
    if trouble := boot_once(boot, log, hear):
        if shutil.disk_usage(scratch).free < 1 << 20:
            raise full_disk(scratch)
        raise BuildError(f"{trouble}{render_tail(log)}", hint=f"the full output is in {log}")
    result.replace(target)
    return log.read_text(errors="replace")

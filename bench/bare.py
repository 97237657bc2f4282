# SPDX-License-Identifier: GPL-2.0-or-later
"""The bare kernel: a baseline that mounts the root image and runs a getty, without a cluster."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from ssi.host.build.cpio import make_file, write_archive
from ssi.host.disk import copy_disk, make_blank
from ssi.host.processes import group_members
from ssi.host.uml.cmdline import DELAY_LOOP, KernelSpec, kernel_argv
from support.clusters import Images

PROMPT = b"login:"
MOUNTED = b"bare-boot: mounted"
DEADLINE_S = 120
MEMORY_MIB = 160  # as `ssi start` gives a node


class Booted(NamedTuple):
    """A bare kernel's process group, and the seconds until its mount and its login prompt."""

    group: int
    mounted_s: float
    login_s: float


def make_ramdisk(images: Images, directory: Path) -> Path:
    """Return the nodes' ramdisk with bare-boot added; the kernel takes archives in a row."""
    ramdisk = directory / "ramdisk"
    shutil.copyfile(images.ramdisk, ramdisk)
    script = Path(__file__).with_name("bare-boot")
    with ramdisk.open("ab") as file:
        file.write(bytes(-file.tell() % 4))
        write_archive([make_file("sbin/bare-boot", script.read_bytes, executable=True)], file)
    return ramdisk


@contextlib.contextmanager
def _run_kernel(
    images: Images, ramdisk: Path, directory: Path
) -> Iterator[tuple[socket.socket, int]]:
    """Run the kernel; yields its console and its process group."""
    ours, theirs = socket.socketpair()
    kernel = KernelSpec(
        kernel=images.kernel,
        memory_mib=MEMORY_MIB,
        umid="bare",
        uml_dir=directory,
        boot=[
            f"initrd={ramdisk}",
            "rdinit=/sbin/bare-boot",
            f"ubd0={directory / 'root.img'}",
            f"ubd1={directory / 'swap'}",
        ],
        console=f"fd:{theirs.fileno()}",
        extra=[DELAY_LOOP],
    )
    argv = kernel_argv(kernel)
    with ours, (directory / "log").open("wb") as log:
        process = subprocess.Popen(
            argv,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            pass_fds=(theirs.fileno(),),
            start_new_session=True,
        )
        theirs.close()
        try:
            yield ours, process.pid
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)
            process.wait()
            while group_members(process.pid):
                time.sleep(0.01)  # poll: the processes are not the bench's children


@contextlib.contextmanager
def booting(images: Images, ramdisk: Path, directory: Path) -> Iterator[Booted]:
    """Boot the bare kernel on a fresh copy of the root image, and end it after the block."""
    copy_disk(images.root, directory / "root.img")
    make_blank(directory / "swap", 64 << 20)
    with (directory / "root.img").open("rb") as copy:
        os.fsync(copy.fileno())  # or the copy would be written while the kernel boots
    said, mounted = b"", 0.0
    begin = time.monotonic()
    with _run_kernel(images, ramdisk, directory) as (console, group):
        console.settimeout(DEADLINE_S)
        while PROMPT not in said:
            data = console.recv(4096)
            if not data:
                raise SystemExit(f"the bare kernel has ended: {said.decode(errors='replace')}")
            said += data
            if MOUNTED in said and not mounted:
                mounted = time.monotonic() - begin
        yield Booted(group, mounted, time.monotonic() - begin)

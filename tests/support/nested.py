# SPDX-License-Identifier: GPL-2.0-or-later
"""An emulated host with a real /dev/kvm, for a machine that has none.

QEMU's emulator offers AMD's hardware virtualisation to its guest. That guest runs Debian's kernel,
loads kvm_amd, and uses this machine's files, read-only, as its root file system.
"""

from __future__ import annotations

import lzma
import re
import shlex
import subprocess

from ssi.host.build import cpio
from ssi.host.build.apt import Apt
from ssi.host.build.deb import unpack_deb
from ssi.host.build.mirrors import find_mirror
from ssi.host.build.options import SUITE, Report
from ssi.host.build.plan import make_work_dir, remove
from ssi.host.qemu.cmdline import PROGRAM

MODULES = "virtio_pci", "9pnet_virtio", "9p", "virtio_blk", "crc32c_generic", "ext4", "kvm_amd"
CPU = "Nehalem,vendor=AuthenticAMD,+svm,+npt"
"""A CPU without XSAVE. With it, QEMU 7.2 breaks sigreturn in a nested guest that does not use
protection keys. Debian's own kernel fails in the same way with `nopku`.

There is only one CPU. With two, the host or a nested guest ends silently under QEMU 7.2."""
INIT = """\
#!/busybox sh
for module in /modules/*; do /busybox insmod $module; done
/busybox mount -t 9p -o ro,cache=loose,msize=512000 host /host
/busybox mount -t proc proc /host/proc
/busybox mount -t sysfs sys /host/sys
/busybox mount -t devtmpfs dev /host/dev
/busybox mkdir /host/dev/pts
/busybox mount -t devpts -o ptmxmode=666 pts /host/dev/pts
/busybox mount -t ext4 /host/dev/vda /host{own}
/busybox chmod 666 /host/dev/kvm
/busybox chroot /host /usr/bin/env {command}
echo "exit status $?"
/busybox poweroff -f
"""


def _unpack_packages():
    """Return a directory with the files of Debian's kernel and of busybox."""
    work = make_work_dir("nested")
    apt = Apt(work / "apt", find_mirror())
    apt.update([SUITE], Report())
    kernel = re.search(r"(?m)^Depends: (\S+)", apt.describe("linux-image-amd64"))[1]
    remove(work / "files")
    for number, deb in enumerate(apt.download_newest([kernel, "busybox-static"], work)):
        unpack_deb(deb, work / f"files/{number}")
    return work / "files"


def _list_modules(files):
    """Return the files of MODULES and of the modules that they need, in the order of loading."""
    paths = {
        path.name.removesuffix(".ko.xz").replace("-", "_"): path for path in files.rglob("*.ko.xz")
    }
    found = {}

    def add(name):
        if name in paths and name not in found:  # any other module is built in
            module = lzma.decompress(paths[name].read_bytes())
            for needed in re.search(rb"\0depends=([^\0]*)", module)[1].decode().split(","):
                add(needed.replace("-", "_"))
            found[name] = paths[name]

    for name in MODULES:
        add(name)
    return [*found.values()]


def _write_ramdisk(files, init, path):
    entries = [
        *map(cpio.make_directory, ("modules", "host", "dev")),
        cpio.make_character_device("dev/console", 5, 1),
        cpio.make_file("init", init.encode, executable=True),
        cpio.make_file("busybox", next(files.rglob("bin/busybox")).read_bytes, executable=True),
    ]
    for number, module in enumerate(_list_modules(files)):
        entries.append(cpio.make_file(f"modules/{number:02}", module.read_bytes))
    with path.open("wb") as file:
        cpio.write_archive(entries, file)


def run_with_kvm(person, argv, directory, timeout_s):
    """Run `argv` as the person in an emulated host; return the output of that host's console.

    The host has a writable copy of the person's home and images. Its files go into `directory`.
    """
    files, own = _unpack_packages(), person.home.parent
    ramdisk, disk, log = (directory / name for name in ("ramdisk", "disk", "console"))
    variables = {**person.environment, "TMPDIR": person.home / "run"}
    command = [*(f"{name}={value}" for name, value in variables.items()), *person.prefix, *argv]
    _write_ramdisk(files, INIT.format(own=own, command=shlex.join(command)), ramdisk)
    subprocess.run(["/sbin/mkfs.ext4", "-q", "-O^metadata_csum", "-d", own, disk, "8G"], check=True)
    words = [
        *(PROGRAM, "-nodefaults", "-display", "none", "-serial", "stdio", "-no-reboot"),
        *("-accel", "tcg", "-cpu", CPU, "-m", "3G"),
        *("-kernel", next(files.rglob("boot/vmlinuz-*")), "-initrd", ramdisk),
        *("-append", "console=ttyS0 quiet panic=-1 mitigations=off no_timer_check"),
        *("-drive", f"file={disk},format=raw,if=virtio,cache=unsafe"),
        *("-virtfs", "local,path=/,mount_tag=host,security_model=none,readonly=on,multidevs=remap"),
    ]
    with log.open("w") as console:
        subprocess.run(
            words, stdin=subprocess.DEVNULL, stdout=console, timeout=timeout_s, check=True
        )
    disk.unlink()
    return log.read_text(errors="replace")

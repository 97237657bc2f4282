# SPDX-License-Identifier: GPL-2.0-or-later
"""The disk of a plain Debian machine on which apt has installed ssi. The build needs root."""

from __future__ import annotations

import shutil
import subprocess
import sys
from pathlib import Path

from ssi.host.build import kconfig
from ssi.host.build.artifacts import build
from ssi.host.build.deb import unpack_deb
from ssi.host.build.digest import digest_files, list_files
from ssi.host.build.dkms import dkms_artifact
from ssi.host.build.machinekernel import machine_kernel_artifact
from ssi.host.build.mirrors import find_mirror, read_acquire_options
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import Artifact, ensure, remove
from ssi.host.paths import TOP
from ssi.provision.system import PACKAGES

BASE = (
    "systemd-sysv",
    "udev",
    "ifupdown",
    "dhcpcd-base",
    "linux-image-amd64",
    "zstd",
    "grub-pc-bin",
    "openssh-server",
    "login",
    "python3-zstandard",
    "ca-certificates",
    "libslirp0",
)
SAN = "open-iscsi multipath-tools-boot grub-efi-amd64-bin"
WORDS = (
    "console=ttyS0 quiet mitigations=off no_timer_check net.ifnames=0 ssi_shell=ttyS1 "
    # On a busy host, udev needs over 90 s to find the console, which then gets no login.
    "systemd.default_device_timeout_sec=900 systemd.default_timeout_start_sec=900"
)
MENU = """\
set timeout=0
menuentry Debian {{
    linux /boot/vmlinuz-{0} root=LABEL=debian rw {1}
    initrd /boot/initrd.img-{0}
}}
"""


def run(*argv, **options):
    return subprocess.run(argv, check=True, stdout=subprocess.PIPE, **options).stdout


def inside(tree, script):
    mounts = 'mount -t proc proc "$0/proc" && exec chroot "$0" sh -ec "$1"'
    return run("unshare", "--mount", "sh", "-c", mounts, tree, script)


def install(tree, *debs):
    for deb in debs:
        shutil.copy(deb, tree / "tmp")
    inside(tree, "DEBIAN_FRONTEND=noninteractive apt-get install -y /tmp/*.deb; rm /tmp/*.deb")


def unpack(tar, tree):
    remove(tree)
    tree.mkdir()
    run("tar", "-xpf", tar, "-C", tree, "--numeric-owner")
    return tree


def base_artifact():
    """The machines then need no mirror: all packages of `ssi create` are there."""
    packages = ",".join([*BASE, *PACKAGES])

    def make(work, _):
        mirror = find_mirror()
        (work / "key.asc").write_text(mirror.key)
        left_out = [f"--dpkgopt=path-exclude=/usr/share/{n}/*" for n in ("doc", "man", "locale")]
        run(
            "mmdebstrap",
            "--variant=minbase",
            f"--include={packages}",
            *left_out,
            '--aptopt=Apt::Install-Recommends "false"',
            *(f"--aptopt={line}" for line in read_acquire_options()),
            "trixie",
            work / "base.tar",
            mirror.line("trixie", work / "key.asc"),
        )
        return work / "base.tar"

    return Artifact("Debian", "machine/test/base.tar", {"packages": packages}, make)


def small_kernel_artifact():
    """Debian's configuration would take hours."""
    fragments = [one for one in kconfig.list_fragments() if one.stem != "testbed"]
    fragments.append(Path(__file__).with_name("qemu.config"))
    return machine_kernel_artifact(None, "".join(one.read_text() for one in fragments))


def debians_kernel_artifact():
    """Debian's configuration, without the modules of other hardware."""
    return machine_kernel_artifact(None, lsmod=Path(__file__).with_name("qemu.lsmod").read_text())


def modules_artifact():
    """DKMS compiles in a copy of the system, so the machines need not copy a compiler."""
    base, package = base_artifact(), dkms_artifact()

    def make(work, _):
        tree = unpack(base.path, work / "tree")
        inside(tree, "apt-get update")
        install(tree, package.path)
        (work / "modules.tar").write_bytes(inside(tree, "tar -c usr/lib/modules/*/updates"))
        remove(tree)
        return work / "modules.tar"

    return Artifact("modules", "machine/test/modules.tar", {}, make, (base, package))


def unpack_tgt(directory):
    """Return the directory of tgt's programs. An installed tgt would listen on all addresses."""
    run("apt-get", "download", "-o", "APT::Sandbox::User=root", "tgt", cwd=directory)
    unpack_deb(next(directory.glob("tgt_*.deb")), directory / "tgt")
    return directory / "tgt/usr/sbin"


def write_disk(tree, kernel, disk):
    """Make a disk that boots by GRUB."""
    (tree / "etc/network/interfaces").write_text("auto eth0\niface eth0 inet dhcp\n")
    (tree / "etc/hostname").write_text("debian\n")
    (tree / "etc/hosts").write_text("127.0.0.1 localhost debian\n")
    shutil.copytree(tree / "usr/lib/grub/i386-pc", tree / "boot/grub/i386-pc")
    menu = MENU.format(kernel, WORDS).encode() + inside(tree, "/etc/grub.d/41_custom")
    (tree / "boot/grub/grub.cfg").write_bytes(menu)
    inside(tree, "grub-mkimage -o core -O i386-pc -p '(,1)/boot/grub' biosdisk part_msdos ext2")
    core = (tree / "core").read_bytes()
    with disk.open("wb") as file:
        file.write(
            (tree / "boot/grub/i386-pc/boot.img").read_bytes()[:440].ljust(512, b"\0") + core
        )
        file.truncate(2053 << 20)
    run("sfdisk", "-q", disk, input=b"2048,2G,L,*\n,,U")
    if (modules := tree / "usr/lib/grub/x86_64-efi").exists():
        shutil.copytree(modules, tree / "boot/grub/x86_64-efi")
        (tree / "efi/boot").mkdir(parents=True)
        options = "-o efi/boot/bootx64.efi -O x86_64-efi -p '(,msdos1)/boot/grub'"
        inside(tree, f"grub-mkimage {options} part_msdos ext2")
        run("mformat", "-i", f"{disk}@@2049M", "-T", "8192", "::")
        run("mcopy", "-si", f"{disk}@@2049M", tree / "efi", "::")
    run("mkfs.ext4", "-qFL", "debian", "-E", f"offset={1 << 20},nodiscard", "-d", tree, disk, "2G")


KERNELS = {"ssi": small_kernel_artifact, "stock": modules_artifact, "san": debians_kernel_artifact}


def make_disk(kind="ssi"):
    """Return the disk and root's ssh key; the `kind` chooses the node's kernel."""
    build("all", BuildOptions(), Report())
    base, kernel = base_artifact(), KERNELS[kind]()
    stock = kernel.path.suffix == ".tar"
    key = base.path.with_name("key")

    def make(work, _):
        tree = unpack(base.path, work / "tree")
        [version] = (path.name for path in tree.glob("usr/lib/modules/*"))
        run(
            "env",
            f"PYTHONPATH={TOP}/src:{TOP}",
            sys.executable,
            "-P",
            TOP / "tools/package.py",
            work,
            "--no-symbols",
        )
        if kind == "san":
            inside(tree, f"apt-get update; DEBIAN_FRONTEND=noninteractive apt-get install -y {SAN}")
            inside(tree, "apt-get distclean")
        install(tree, *work.glob("ssi_*.deb"), *([] if stock else [kernel.path]))
        if stock:
            run("tar", "-xf", kernel.path, "-C", tree)
            inside(tree, f"depmod {version}")
        if not key.exists():
            run("ssh-keygen", "-qt", "ed25519", "-N", "", "-f", key)
        (tree / "root/.ssh").mkdir(exist_ok=True)
        shutil.copy(f"{key}.pub", tree / "root/.ssh/authorized_keys")
        write_disk(tree, version, work / "disk")
        remove(tree)
        return work / "disk"

    sources = [path for top in ("src", "native", "image") for path in list_files(TOP / top)]
    inputs = digest_files([*sources, Path(__file__)], TOP)
    name = f"machine/test/{kind}.img"
    return ensure(Artifact("disk", name, inputs, make, (base, kernel), final=True), Report()), key

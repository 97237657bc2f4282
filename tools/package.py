# SPDX-License-Identifier: GPL-2.0-or-later
"""Make the wheel and the Debian package from the built images: `package.py DIRECTORY`.

The kernels' debug information goes into a second wheel and a second Debian package, called ssi-dbg.
With --no-symbols after the directory, these two are not made.
"""

from __future__ import annotations

import email.utils
import gzip
import hashlib
import os
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

import zstandard
from tools.components import Contents

from ssi.cli.build import building
from ssi.cli.completion import render_script
from ssi.common.errors import SsiError
from ssi.host.build import native, virtiofsd
from ssi.host.build.artifacts import find_artifacts, plan_kernel
from ssi.host.build.bundles import APT
from ssi.host.build.digest import digest_file, list_files
from ssi.host.build.ext4 import MKE2FS
from ssi.host.build.kernel import add_types
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import ensure, explain_stale
from ssi.host.build.shipped import name_packed_symbols
from ssi.host.drivers import DEFAULT, DRIVERS
from ssi.host.nodes.backtrace import name_lines, name_symbols
from ssi.host.nodes.driver import Driver
from ssi.host.packages import Need, read_packages
from ssi.host.paths import TOP
from ssi.host.probes import read_least_glibc

PIP = (sys.executable, "-P", "-m", "pip", "--disable-pip-version-check", "--quiet")
PROJECT = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
LIBRARY = "usr/lib/ssi"
PROGRAMS = "switch", "uplink", "diskserver"
GLIBC = {"libc.so.6", "libm.so.6"}

COMMAND = f"""\
#!/usr/bin/python3 -I
import sys
from pathlib import Path

library = Path(__file__).resolve().parents[2] / "{LIBRARY}"
sys.path[:0] = [str(library / "ssi_home/src"), str(library)]
from ssi.cli.main import run_installed

sys.exit(run_installed())
"""

CONTROL = """\
Package: ssi
Version: {version}
Architecture: amd64
Maintainer: {maintainer}
Installed-Size: {size}
Section: admin
Priority: optional
Depends: libc6 (>= 2.{libc}), libslirp0 (>= 4.7), python3 (>= 3.11), python3-zstandard
Recommends: {extras}
Suggests: binutils, gdb, qemu-system-x86 (>= 1:7.2), ssi-dbg
Description: single system image cluster for Linux, in user space
 ssi makes several Linux kernels behave as one machine, with one file system,
 one process table, and processes that migrate between nodes. It can also run
 independent nodes, on which you test distributed software under faults. The
 nodes are User-Mode Linux kernels, which need neither root privileges nor KVM.
 .
 The manual is in /usr/share/doc/ssi/html/index.html.
"""

DEBUG_CONTROL = """\
Package: ssi-dbg
Version: {version}
Architecture: amd64
Maintainer: {maintainer}
Installed-Size: {size}
Section: debug
Priority: optional
Depends: ssi (= {version})
Description: debug information for the kernels of ssi
 With this package, "ssi gdb" shows the source lines, types and variables of a
 node's kernel.
"""

DEBUG_PROJECT = """\
[project]
name = "ssi-dbg"
version = "{version}"
description = "Debug information for the kernels of ssi"
readme.text = "With this package, `ssi gdb` shows the source lines and variables of a kernel."
readme.content-type = "text/markdown"
license = "GPL-2.0-only"
requires-python = ">=3.11"
dependencies = ["ssi=={version}"]

[build-system]
requires = ["hatchling>=1.33"]
build-backend = "hatchling.build"

[tool.hatch.build.targets.wheel]
only-include = ["ssi_home"]
"""

OVERRIDES = f"""\
# User-Mode Linux is a kernel, with its own linker script and fixed addresses.
ssi: hardening-no-pie [{LIBRARY}/ssi_home/shipped/linux]
ssi: hardening-no-relro [{LIBRARY}/ssi_home/shipped/linux]
# These scripts run in a node or in the builder, never on the host.
ssi: wrong-path-for-interpreter /usr/lib/ssi/tools/* [{LIBRARY}/ssi_home/image/rootfs/*]
ssi: uses-dpkg-database-directly [{LIBRARY}/ssi_home/image/rootfs/*]
ssi: uses-dpkg-database-directly [{LIBRARY}/ssi_home/src/ssi/host/build/bootstrap.sh]
# These scripts must match the Sphinx that made the search index, and Debian's Sphinx is older.
ssi: embedded-javascript-library please use sphinx [usr/share/doc/ssi/html/_static/*]
"""

CHANGELOG = """\
{package} ({version}) unstable; urgency=medium

  * NEWS.md lists the changes.

 -- {maintainer}  {date}
"""


def write(path: Path, text: str) -> None:
    """Write a file with its directories; a script becomes executable."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755 if text.startswith("#!") else 0o644)


def find_glibc(shipped: Path) -> int:
    """Return N for the oldest glibc 2.N that can run the shipped programs."""
    programs = (shipped / name for name in ("linux", *PROGRAMS))
    libraries = native.name_libraries(shipped / "uplink").glob("*")
    return max(map(read_least_glibc, (*programs, *libraries)))


def copy_program(name: str, shipped: Path) -> None:
    """Copy a program of the host, with the libraries that it loads besides glibc."""
    program, libraries = native.program(name), native.name_libraries(shipped / name)
    subprocess.run(["strip", "-o", shipped / name, program], check=True)
    loaded = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    for soname, path in re.findall(r"(\S+) => (/\S+)", loaded):
        if soname not in GLIBC:
            libraries.mkdir(exist_ok=True)
            shutil.copy(path, libraries / soname)


def copy_other_kernel(driver: Driver, shipped: Path) -> None:
    """Copy a further kernel if it is built."""
    if explain_stale(artifact := plan_kernel(driver, BuildOptions())):
        print(f"warning: the packages lack the {artifact.name}", file=sys.stderr)
        return
    kernel = artifact.path
    shutil.copy(kernel, shipped)
    write(shipped / f"{kernel.name}.digest", digest_file(kernel))


def make_wheel(work: Path) -> Path:
    """Return the wheel, which has all files that need a compiler."""
    shipped, built = work / "shipped", find_artifacts()
    shipped.mkdir()
    for path in built.kernel, built.ramdisk, built.software:
        if not path:
            sys.exit("the images are missing: run `ssi build all`")
        shutil.copy(path, shipped)
        write(shipped / f"{path.name}.digest", digest_file(path))
    for driver in DRIVERS:
        if driver is not DEFAULT:
            copy_other_kernel(driver, shipped)
    for name in PROGRAMS:
        copy_program(name, shipped)
    for bundle in APT, MKE2FS, virtiofsd.BUNDLE:
        # The cache's archive may lack Debian's newest security updates.
        path = Path(shutil.copy(ensure(bundle.archive, Report(), force=True), shipped))
        write(shipped / f"{path.name}.digest", digest_file(path))
    tag = f"manylinux_2_{find_glibc(shipped)}_x86_64"
    site = work / "site"
    subprocess.run([sys.executable, "-P", TOP / "tools/build_manual.py", site], check=True)
    environment = {**os.environ, "SSI_SHIPPED": str(shipped), "SSI_PLATFORM": tag}
    environment |= {"SSI_SITE": str(site), "SSI_LICENCES": str(work / "licences")}
    with building() as report:
        Contents(report).write_licences(work / "licences")
    subprocess.run([*PIP, "wheel", "--no-deps", "-w", work, TOP], env=environment, check=True)
    return next(work.glob("*.whl"))


def install_library(wheel: Path, library: Path) -> None:
    """Unpack the wheel with its Python packages, whose versions in Debian 12 are too old."""
    pure = [one for one in PROJECT["dependencies"] if not one.startswith("zstandard")]
    # pip evaluates markers such as `python_version < "3.13"` for the interpreter that it runs in.
    pip = *PIP, "--python=/usr/bin/python3"
    install = [*pip, "install", "--no-compile", "--upgrade", "--target", str(library)]
    subprocess.run([*install, "--no-deps", wheel], check=True)
    any_python = ["--only-binary=:all:", "--platform=any", "--python-version=3.11"]
    subprocess.run([*install, *any_python, *pure], check=True)
    shutil.rmtree(library / "bin")
    shutil.rmtree(native.name_libraries(library / "ssi_home/shipped/uplink"))  # apt provides them
    for record in library.glob("*/direct_url.json"):  # contains a path of this host
        record.unlink()


def find_maintainer() -> str:
    """Return the maintainer, from DEBEMAIL and DEBFULLNAME or else from the last commit."""
    asked = subprocess.run(
        ["git", "-C", TOP, "log", "-1", "--format=%ce"], capture_output=True, text=True, check=False
    )
    address = os.environ.get("DEBEMAIL") or asked.stdout.strip()
    if not address:
        sys.exit("the Debian package needs a maintainer's address: set DEBEMAIL")
    return f"{os.environ.get('DEBFULLNAME', 'The SSI developers')} <{address}>"


def write_documents(share: Path, package: str) -> None:
    """Add the files that Debian's policy demands, and compress what it wants compressed."""
    changelog, date = share / "doc" / package / "changelog", email.utils.formatdate(localtime=True)
    maintainer = find_maintainer()
    write(changelog, CHANGELOG.format(**PROJECT, package=package, maintainer=maintainer, date=date))
    shutil.copy(TOP / "COPYING", changelog.with_name("copyright"))
    for path in changelog, *share.glob("man/*/*"):
        Path(f"{path}.gz").write_bytes(gzip.compress(path.read_bytes(), 9, mtime=0))
        path.unlink()


def write_control(tree: Path, template: str, **fields: object) -> None:
    """Write the Debian control files for the finished tree."""
    files = [*list_files(tree)]
    size = sum(path.stat().st_size // 1024 + 1 for path in files)
    control = template.format(**PROJECT, maintainer=find_maintainer(), size=size, **fields)
    sums = (
        f"{hashlib.md5(one.read_bytes()).hexdigest()}  {one.relative_to(tree)}\n" for one in files
    )
    write(tree / "DEBIAN/control", control)
    write(tree / "DEBIAN/md5sums", "".join(sums))


def pack_deb(tree: Path, target: Path) -> None:
    subprocess.run(["dpkg-deb", "--root-owner-group", "-z1", "--build", tree, target], check=True)


def make_deb(wheel: Path, tree: Path, target: Path) -> None:
    """Make the Debian package in the directory `target`."""
    install_library(wheel, tree / LIBRARY)
    share = (tree / LIBRARY / "share").rename(tree / "usr/share")
    for name in PROJECT["scripts"]:
        write(tree / "usr/bin" / name, COMMAND)
        write(share / "bash-completion/completions" / name, render_script("bash"))
    write(share / "zsh/vendor-completions/_ssi", render_script("zsh"))
    # For `import ssi.testing` and the examples.
    write(tree / "usr/lib/python3/dist-packages/ssi.pth", f"/{LIBRARY}/ssi_home/src\n")
    write(share / "lintian/overrides/ssi", OVERRIDES)
    write_documents(share, "ssi")
    extras = (one.name for one in read_packages(shipped=True) if one.need is Need.EXTRA)
    libc = find_glibc(tree / LIBRARY / "ssi_home/shipped")
    write_control(tree, CONTROL, libc=libc, extras=", ".join(extras))
    write(tree / "DEBIAN/postinst", f"#!/bin/sh\nset -e\npy3compile -p ssi /{LIBRARY}\n")
    write(tree / "DEBIAN/prerm", "#!/bin/sh\nset -e\npy3clean -p ssi\n")
    pack_deb(tree, target)


def pack_symbols(home: Path) -> None:
    """Write the kernels' debug information. That of further kernels lacks the types."""
    for driver in DRIVERS:
        if explain_stale(artifact := plan_kernel(driver, BuildOptions())):
            continue
        if driver is DEFAULT:
            with building() as report:
                add_types(artifact.path, report)
        symbols = (name_symbols if driver is DEFAULT else name_lines)(artifact.path)
        if not symbols.exists():
            sys.exit("the kernel came without symbols: run `ssi build kernel --force`")
        packed = home / name_packed_symbols(digest_file(artifact.path)).relative_to(TOP)
        packed.parent.mkdir(parents=True, exist_ok=True)
        packed.write_bytes(zstandard.compress(symbols.read_bytes(), 9))


def make_debug_packages(tree: Path, target: Path) -> None:
    """Make the wheel and the Debian package of ssi-dbg in the directory `target`."""
    pack_symbols(tree / LIBRARY / "ssi_home")
    write(project := tree / LIBRARY / "pyproject.toml", DEBUG_PROJECT.format(**PROJECT))
    subprocess.run([*PIP, "wheel", "--no-deps", "-w", target, project.parent], check=True)
    project.unlink()
    write_documents(tree / "usr/share", "ssi-dbg")
    write_control(tree, DEBUG_CONTROL)
    pack_deb(tree, target)


def main(target: Path, *, symbols: bool) -> None:
    """Make all packages."""
    os.umask(0o022)
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        wheel = make_wheel(Path(directory))
        print(shutil.copy(wheel, target))
        make_deb(wheel, Path(directory) / "tree", target)
        if symbols:
            make_debug_packages(Path(directory) / "debug", target)


if __name__ == "__main__":
    try:
        main(Path(sys.argv[1]), symbols="--no-symbols" not in sys.argv)
    except SsiError as failure:
        sys.exit(f"{failure}\n{failure.hint or ''}".strip())

# SPDX-License-Identifier: GPL-2.0-or-later
"""Make the wheel and the Debian package from the built images: `package.py DIRECTORY`.

With --no-symbols behind the directory, both lack the kernel's debug information.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import tempfile
import tomllib
from pathlib import Path

from ssi.cli.completion import render_script
from ssi.host.build import native
from ssi.host.build.artifacts import find_artifacts
from ssi.host.packages import Need, read_packages
from ssi.host.paths import TOP
from ssi.host.uml.backtrace import name_symbols

PIP = (sys.executable, "-P", "-m", "pip", "--disable-pip-version-check", "--quiet")
PROJECT = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
LIBRARY = "usr/lib/ssi"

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
Maintainer: The SSI developers <root@localhost>
Section: admin
Priority: optional
Depends: libc6 (>= {libc}), python3 (>= 3.11), python3-zstandard, {needed}
Recommends: e2fsprogs, passt, tmux
Suggests: binutils, gdb
Description: {description}
 Several User-Mode Linux kernels behave as one machine, without root or KVM.
"""


def write(path: Path, text: str) -> None:
    """Write a file with its directories; a script becomes executable."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    path.chmod(0o755 if text.startswith("#!") else 0o644)


def make_wheel(work: Path, *, symbols: bool) -> Path:
    """Return the wheel, which has all files that need a compiler."""
    shipped, built = work / "shipped", find_artifacts()
    shipped.mkdir()
    for path in built.kernel, built.ramdisk, built.software:
        if not path:
            sys.exit("the images are missing: run `ssi build all`")
        shutil.copy(path, shipped)
    if symbols and built.kernel:
        shutil.copy(name_symbols(built.kernel), shipped)
    shutil.copy(native.program("switch"), shipped / "switch")
    environment = {**os.environ, "SSI_SHIPPED": str(shipped)}
    subprocess.run([*PIP, "wheel", "--no-deps", "-w", work, TOP], env=environment, check=True)
    return next(work.glob("*.whl"))


def install_library(wheel: Path, library: Path) -> None:
    """Unpack the wheel with its Python packages, of which Debian 12 has too old versions."""
    pure = [one for one in PROJECT["dependencies"] if not one.startswith("zstandard")]
    install = [*PIP, "install", "--no-compile", "--upgrade", "--target", str(library)]
    subprocess.run([*install, "--no-deps", wheel], check=True)
    any_python = ["--only-binary=:all:", "--platform=any", "--python-version=3.11"]
    subprocess.run([*install, *any_python, *pure], check=True)
    shutil.rmtree(library / "bin")
    for record in library.glob("*/direct_url.json"):  # names a directory of this machine
        record.unlink()


def make_deb(wheel: Path, tree: Path, target: Path) -> None:
    """Make the Debian package in the directory `target`."""
    install_library(wheel, tree / LIBRARY)
    share = (tree / LIBRARY / "share").rename(tree / "usr/share")
    for name in PROJECT["scripts"]:
        write(tree / "usr/bin" / name, COMMAND)
        write(share / "bash-completion/completions" / name, render_script("bash"))
    write(share / "zsh/vendor-completions/_ssi", render_script("zsh"))
    shutil.copytree(TOP / "docs", share / "doc/ssi")
    shutil.copy(TOP / "COPYING", share / "doc/ssi/copyright")
    needed = ", ".join(one.name for one in read_packages(shipped=True) if one.need is Need.BUILD)
    write(
        tree / "DEBIAN/control",
        CONTROL.format(**PROJECT, libc=platform.libc_ver()[1], needed=needed),
    )
    write(tree / "DEBIAN/postinst", f"#!/bin/sh -e\npy3compile -p ssi /{LIBRARY}\n")
    write(tree / "DEBIAN/prerm", "#!/bin/sh -e\npy3clean -p ssi\n")
    subprocess.run(["dpkg-deb", "--root-owner-group", "-z1", "--build", tree, target], check=True)


def main(target: Path, *, symbols: bool) -> None:
    """Make both packages."""
    os.umask(0o022)
    target.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as directory:
        wheel = make_wheel(Path(directory), symbols=symbols)
        print(shutil.copy(wheel, target))
        make_deb(wheel, Path(directory) / "tree", target)


if __name__ == "__main__":
    main(Path(sys.argv[1]), symbols="--no-symbols" not in sys.argv)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The node's kernel: User-Mode Linux, configured by our fragments, from patched sources."""

from __future__ import annotations

import os
import re
import shutil
from pathlib import Path

from ssi.host.build import kconfig
from ssi.host.build.command import Command, find_tool, require_tools, run
from ssi.host.build.digest import digest_files
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import Artifact, locked
from ssi.host.build.source import prepare_tree, read_kernel_version, source_inputs
from ssi.host.disk import copy_disk
from ssi.host.paths import TOP, cache_dir
from ssi.host.uml.backtrace import name_symbols

TOOLS = ("make", "gcc", "ld", "ar", "strip", "flex", "bison", "bc", "perl", "patch")

FILE = "kernel/linux"

OBJECTS = 1200
"""The number of objects in a whole build, until a build has counted them."""

TIMESTAMP = "Thu Jan  1 00:00:00 UTC 1970"
"""For the kernel's banner: builds of the same sources are identical, and ccache hits."""

NOT_KERNEL = frozenset({"scripts", "tools", "Documentation"})
"""Directories whose objects are for the build itself."""

STEP = re.compile(r"  (CC|AS) +\S+\.o")


def make_command(tree: Path, *words: str, arch: str = "um") -> Command:
    """Return the command that makes a target of the kernel's tree."""
    compilers = []
    if find_tool("ccache"):
        compilers = ["CC=ccache gcc", "HOSTCC=ccache gcc"]
    jobs = f"-j{os.cpu_count() or 1}"
    return Command(
        ["make", f"ARCH={arch}", jobs, *compilers, *words], cwd=tree,
        env={
            "KBUILD_BUILD_TIMESTAMP": TIMESTAMP, "KBUILD_BUILD_USER": "ssi",
            "KBUILD_BUILD_HOST": "ssi", "KBUILD_BUILD_VERSION": "1", "LOCALVERSION": "",
            # Options for the kernel's build come from here alone.
            "MAKEFLAGS": "", "KCFLAGS": "", "CROSS_COMPILE": "", "KBUILD_OUTPUT": "",
        },
        log=tree / f"ssi-{words[-1]}.log",
    )  # fmt: skip


def _configure(tree: Path) -> None:
    wanted = kconfig.merge_fragments(kconfig.list_fragments())
    fragment = tree / "ssi.config"
    fragment.write_text(kconfig.render_config(wanted))
    config = tree / ".config"
    before = config.read_bytes() if config.exists() else b""
    times = config.stat() if config.exists() else None
    run(make_command(tree, f"KCONFIG_ALLCONFIG={fragment}", "allnoconfig"))
    kconfig.check_survival(wanted, config)
    if times and config.read_bytes() == before:
        # make compares times: an unchanged .config must not look new.
        os.utime(config, ns=(times.st_atime_ns, times.st_mtime_ns))


def _compile(tree: Path, work: Path, report: Report) -> None:
    counted = work / "objects"
    total = int(counted.read_text()) if counted.exists() else OBJECTS
    missing = max(1, total - _count_objects(tree))
    done = 0

    def on_line(line: str) -> None:
        nonlocal done
        if STEP.match(line):
            done += 1
            report.progress(done, max(missing, done))

    run(make_command(tree, "linux"), on_line)
    counted.write_text(str(max(1, _count_objects(tree))))


def _count_objects(tree: Path) -> int:
    """Return how many objects of the kernel are compiled already."""
    count = 0
    for base, directories, names in os.walk(tree):
        if base == os.fspath(tree):
            directories[:] = [name for name in directories if name not in NOT_KERNEL]
        count += sum(name.endswith(".o") for name in names)
    return count


def _strip(linux: Path, target: Path) -> Path:
    run(Command(["strip", "-o", target, linux]))
    target.chmod(0o755)
    return target


def _keep_symbols(linux: Path, target: Path) -> None:
    """Keep the unstripped kernel apart: far hosts get a copy of the small one."""
    target.parent.mkdir(parents=True, exist_ok=True)
    copy_disk(linux, target)


def fetch_sources(report: Report) -> Path:
    """Return the patched sources without a build, for the debugger of a package's kernel."""
    work = cache_dir() / "sources"
    with locked("sources", report):
        work.mkdir(parents=True, exist_ok=True)
        return prepare_tree(work, None, report)


def kernel_artifact(options: BuildOptions) -> Artifact:
    """Return the kernel's artifact for `options`."""

    def build(work: Path, report: Report) -> Path:
        require_tools(*TOOLS)
        tree = prepare_tree(work, options.source, report)
        report.step("configure the kernel")
        _configure(tree)
        report.step(f"compile Linux {read_kernel_version(tree)}")
        _compile(tree, work, report)
        _keep_symbols(tree / "linux", name_symbols(cache_dir() / "images" / FILE))
        return _strip(tree / "linux", work / "linux")

    own = Path(__file__).parent
    inputs = {
        **digest_files(kconfig.list_fragments(), TOP),
        **source_inputs(options.source),
        **digest_files([own / "kernel.py", own / "kconfig.py", own / "source.py"], TOP),
        "compiler": _read_compiler(),
    }
    return Artifact("kernel", FILE, inputs, build)


def _read_compiler() -> str:
    gcc = find_tool("gcc")
    if not gcc:
        return "none"
    # ccache's own directory in the PATH must not count as another compiler.
    real = shutil.which("gcc", path="/usr/bin:/bin") or gcc
    return run(Command([real, "-dumpfullversion", "-dumpmachine"])).replace("\n", " ").strip()

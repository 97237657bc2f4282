# SPDX-License-Identifier: GPL-2.0-or-later
"""Builds a driver's kernel for virtual nodes, with our patches and configuration."""

from __future__ import annotations

import filecmp
import functools
import os
import re
import shutil
from collections.abc import Collection
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host.build import kconfig
from ssi.host.build.command import Command, find_tool, require_tools, run
from ssi.host.build.digest import digest_files
from ssi.host.build.options import Report
from ssi.host.build.patches import read_kernel_version
from ssi.host.build.plan import (
    Artifact,
    HostError,
    explain_disk,
    explain_stale,
    locked,
    make_work_dir,
    remove,
)
from ssi.host.build.releases import find_version
from ssi.host.build.remembered import VIRTUAL, recall_source
from ssi.host.build.source import HEADERS_IN_TREE, source_inputs, use_sources
from ssi.host.disk import copy_disk
from ssi.host.drivers import DEFAULT, find_driver
from ssi.host.nodes.backtrace import name_lines, name_symbols
from ssi.host.nodes.driver import Driver
from ssi.host.packages import LIST, parse_packages, render_commands
from ssi.host.paths import TOP, cache_dir

TOOLS = ("make", "gcc", "ld", "ar", "strip", "flex", "bison", "bc", "perl", "patch")

TIMESTAMP = "Thu Jan  1 00:00:00 UTC 1970"
"""A fixed date for the kernel's banner, so that builds of the same sources are identical."""

NOT_KERNEL = frozenset({"scripts", "tools", "Documentation"})
"""Directories whose objects are for the build itself."""

STEP = re.compile(r"  (CC|AS) +(\[M] +)?\S+\.o")

LINES, TYPES = "-g1", "-g2"
"""The debug information for a backtrace, and that for gdb. Both give the same code."""


def make_command(tree: Path, *words: str, arch: str, debug: str = "") -> Command:
    """Return the command that makes a target of the kernel's tree."""
    jobs = f"-j{len(os.sched_getaffinity(0))}"
    return Command(
        ["make", f"ARCH={arch}", jobs, f"CC={tree / HEADERS_IN_TREE}/cc", *words],
        cwd=tree,
        env={
            "KBUILD_BUILD_TIMESTAMP": TIMESTAMP,
            "KBUILD_BUILD_USER": "ssi",
            "KBUILD_BUILD_HOST": "ssi",
            "KBUILD_BUILD_VERSION": "1",
            "LOCALVERSION": "",
            # Options for the kernel's build come from here alone. Our cc looks for -pipe.
            "MAKEFLAGS": "",
            "KCFLAGS": f"{debug} -pipe",
            "CROSS_COMPILE": "",
            "KBUILD_OUTPUT": "",
        },
        log=tree / f"ssi-{words[-1]}.log",
    )


def _drop_precompiled(tree: Path) -> None:
    """Each build makes its own precompiled headers, so none is ever stale."""
    made = tree / HEADERS_IN_TREE / "made"
    made.mkdir(exist_ok=True)
    for path in (*made.glob("*.done"), *made.glob("*.gch")):
        path.unlink()


def _drop_empty_objects(tree: Path) -> None:
    """Remove the empty objects of an interrupted compiler, which make would consider finished."""
    for path in tree.rglob("*.o"):
        if not path.stat().st_size:
            path.unlink()


def compile_tree(tree: Path, make: Command, total: int, report: Report) -> None:
    """Run `make`, which compiles about `total` objects."""
    done = 0

    def on_line(line: str) -> None:
        nonlocal done
        if STEP.match(line):
            done += 1
            report.progress(done, max(total, done + 1))

    _drop_precompiled(tree)
    _drop_empty_objects(tree)
    run(make, on_line)
    _drop_precompiled(tree)


def _configure(tree: Path, driver: Driver) -> None:
    wanted = kconfig.merge_fragments(kconfig.list_fragments(driver.name))
    fragment = tree / "ssi.config"
    fragment.write_text(kconfig.render_config(wanted))
    config = tree / ".config"
    before = config.read_bytes() if config.exists() else b""
    times = config.stat() if config.exists() else None
    run(make_command(tree, f"KCONFIG_ALLCONFIG={fragment}", "allnoconfig", arch=driver.build.arch))
    kconfig.check_survival(wanted, config)
    if times and config.read_bytes() == before:
        # make compares times: an unchanged .config must not look new.
        os.utime(config, ns=(times.st_atime_ns, times.st_mtime_ns))


def _make_linux(driver: Driver, debug: str, report: Report, tree: Path) -> Path:
    """Compile the kernel in `tree`, and return the tree."""
    build = driver.build
    report.step("configure the kernel")
    _configure(tree, driver)
    report.step(f"compile Linux {read_kernel_version(tree)}")
    # Only make knows how many objects of a complete build are stale: at most all.
    total = build.objects - (0 if (tree / build.unstripped).exists() else _count_objects(tree))
    remove(tree / "vmlinux.unstripped")  # make does not notice a changed linker script
    compile_tree(
        tree, make_command(tree, build.target, arch=build.arch, debug=debug), total, report
    )
    return tree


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


def _keep_lines(linux: Path, kernel: Path) -> None:
    """Save the unstripped kernel in a separate file; remote hosts receive only the stripped one."""
    lines = name_lines(kernel)
    if not (lines.exists() and filecmp.cmp(linux, lines, shallow=False)):
        remove(name_symbols(kernel))
        lines.parent.mkdir(parents=True, exist_ok=True)
        copy_disk(linux, lines)


def _read_code(linux: Path, work: Path) -> bytes:
    run(Command(["objcopy", "-Obinary", "--only-section=.text", linux, work / "text"]))
    return (work / "text").read_bytes()


def find_source(kernel: Path, report: Report) -> Path:
    """Return the package, tarball or tree of the Linux from which `kernel` was built."""
    if source := recall_source(VIRTUAL):
        return source
    try:
        return find_version(find_driver(kernel).read_version(kernel), report)
    except OSError as error:
        raise BuildError(f"the version of {kernel} is unknown: {error}") from error


def lacks_types(kernel: Path) -> bool:
    """Return whether we built `kernel` and its debug information has only line numbers."""
    return name_lines(kernel).exists() and not name_symbols(kernel).exists()


def _make_types_dir(driver: Driver) -> Path:
    return make_work_dir(os.fspath(Path(driver.build.file).with_name("types")))


def add_types(kernel: Path, report: Report) -> None:
    """Compile `kernel` again with all debug information, unless that exists already."""
    driver = find_driver(kernel)
    with explain_disk(cache_dir()), locked(driver.build.file, report):
        if not lacks_types(kernel):
            return
        hint = "run `ssi build kernel --force` and boot the node again, or use `ssi gdb --lines`"
        if reason := explain_stale(kernel_artifact(recall_source(VIRTUAL), driver)):
            raise BuildError(f"the kernel is out of date: {reason}", hint=hint)
        require_tools(*TOOLS)
        work, make = _make_types_dir(driver), functools.partial(_make_linux, driver, TYPES, report)
        tree = use_sources(work, find_source(kernel, report), report, make)
        linux = tree / driver.build.unstripped
        if _read_code(linux, work) != _read_code(name_lines(kernel), work):
            raise BuildError(
                "this kernel was built from other sources, or with another compiler", hint=hint
            )
        copy_disk(linux, name_symbols(kernel))


def fetch_sources(kernel: Path, report: Report) -> Path:
    """Return the patched sources without building them, for debugging a prebuilt kernel."""
    driver = find_driver(kernel)
    with explain_disk(cache_dir()), locked(driver.build.file, report):
        work = _make_types_dir(driver)
        return use_sources(work, find_source(kernel, report), report, lambda tree: tree)


def _require_packages(names: Collection[str]) -> None:
    known = parse_packages(LIST.read_text())
    if absent := [one for one in known if one.name in names and not one.find()]:
        raise HostError(
            f"not installed: {', '.join(one.name for one in absent)}",
            hint=", or ".join(render_commands(absent)),
        )


def kernel_artifact(source: Path | None, driver: Driver = DEFAULT) -> Artifact:
    """Return the artifact of a driver's kernel from `source`, or from Debian's sources."""
    plan = driver.build

    def build(work: Path, report: Report) -> Path:
        require_tools(*TOOLS)
        _require_packages(plan.packages)
        make = functools.partial(_make_linux, driver, LINES, report)
        tree = use_sources(work, source, report, make)
        _keep_lines(tree / plan.unstripped, cache_dir() / "images" / plan.file)
        if plan.image:
            return Path(shutil.copy(tree / plan.image, work))
        return _strip(tree / plan.unstripped, work / "linux")

    own = Path(__file__).parent
    inputs = {
        **digest_files(kconfig.list_fragments(driver.name), TOP),
        **source_inputs(source),
        **digest_files([own / "kernel.py", own / "kconfig.py", own / "patches.py"], TOP),
        "compiler": _read_compiler(),
    }
    return Artifact(plan.name, plan.file, inputs, build)


def _read_compiler() -> str:
    gcc = find_tool("gcc")
    if not gcc:
        return "none"
    # ccache's own directory in the PATH must not count as another compiler.
    real = shutil.which("gcc", path="/usr/bin:/bin") or gcc
    return run(Command([real, "-dumpfullversion", "-dumpmachine"])).replace("\n", " ").strip()

# SPDX-License-Identifier: GPL-2.0-or-later
"""The entry points of the build: assembles the artifacts, reports their status, builds them.

`plan` defines what an artifact is. Each artifact is described by its own module, such as `kernel`,
`userland`, `base` or `root`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.wire import Value
from ssi.host.build.base import RAMDISK, ramdisk_artifact, tools_artifact
from ssi.host.build.command import Beside
from ssi.host.build.kernel import kernel_artifact
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.patched import sources_artifact
from ssi.host.build.plan import Artifact, ensure, expire, explain_stale, export, read_record
from ssi.host.build.preconditions import PendingBuild, require_build
from ssi.host.build.remembered import VIRTUAL, recall_source, remember_source
from ssi.host.build.root import ORIGIN, root_artifact, software_artifact
from ssi.host.build.shipped import PACKAGE, is_unpacked, prefer_shipped
from ssi.host.build.supplied import take_supplied
from ssi.host.build.userland import download_packages, userland_artifact
from ssi.host.drivers import DEFAULT, DRIVERS
from ssi.host.nodes.driver import Driver
from ssi.host.paths import SHIPPED, cache_dir

MADE = {
    "kernel": ("kernel",),
    "ramdisk": ("ramdisk",),
    "root": ("userland", "root"),
    "all": ("kernel", "userland", "root"),
}
"""The artifacts of each `ssi build` target. The userland is listed so that --force brings newer
packages into a root image."""

OWN = "kernel", "ramdisk", "software"
"""The artifacts that a cluster needs with any root image."""


class Artifacts(Value):
    """The paths of the artifacts in the cache; None for one that has not been built."""

    kernel: Path | None
    ramdisk: Path | None
    root: Path | None
    software: Path | None
    """The tar of our own files in that root image, for upgrading persistent root disks."""


class BuildStatus(Value):
    """The path and size of one artifact, and the reason why it is stale, if it is."""

    name: str
    path: str
    stale: str
    size: int


def _existing(path: Path) -> Path | None:
    return path if path.exists() else None


def find_artifacts(driver: Driver = DEFAULT) -> Artifacts:
    """Return the built artifacts without checking whether they are stale, which is slow."""
    images = cache_dir() / "images"
    return Artifacts(
        _existing(images / driver.build.file),
        _existing(images / RAMDISK),
        _existing(images / f"root/{SUITE}/root.img"),
        _existing(images / f"root/{SUITE}/software.tar"),
    )


def _choose_source(options: BuildOptions) -> Path | None:
    return options.source or (None if options.default_source else recall_source(VIRTUAL))


def plan_kernel(driver: Driver, options: BuildOptions) -> Artifact:
    """Return the artifact of a driver's kernel."""
    source = _choose_source(options)
    kernel = kernel_artifact(source, driver)
    return kernel if source and SHIPPED.exists() else prefer_shipped(kernel, force=options.force)


def needs_own_kernel(driver: Driver) -> bool:
    """Return whether a start must first build a kernel that `ssi build all` leaves out."""
    return driver is not DEFAULT and bool(explain_stale(plan_kernel(driver, BuildOptions())))


def _plan_with(
    names: Collection[str], options: BuildOptions, forced: Collection[str] = ()
) -> dict[str, Artifact]:
    """Return the usual artifacts, and those kernels of other drivers that are among `names`."""
    others = (one for one in DRIVERS if one is not DEFAULT and one.build.name in names)
    return _plan(options, forced) | {one.build.name: plan_kernel(one, options) for one in others}


def _plan(options: BuildOptions, forced: Collection[str] = ()) -> dict[str, Artifact]:
    source = _choose_source(options)

    def choose(artifact: Artifact, users_source: Path | None) -> Artifact:
        if users_source and SHIPPED.exists():
            return artifact
        return prefer_shipped(artifact, force=artifact.name in forced)

    kernel = choose(kernel_artifact(source), source)
    base, userland = userland_artifact(BuildOptions(), kernel), userland_artifact(options, kernel)
    plan = {
        "kernel": kernel,
        "userland": userland,
        "ramdisk": choose(ramdisk_artifact(base), None),
        "software": choose(software_artifact(options, tools_artifact(base)), options.recipe),
    }
    plan["root"] = root_artifact(
        options, plan["kernel"], plan["ramdisk"], plan["software"], userland
    )
    if options.origin:
        del plan["userland"]
    return plan


def plan_userland(options: BuildOptions) -> Artifact:
    """Return the userland for `options`, with the kernel that would install it."""
    return _plan(options)["userland"]


def is_current() -> bool:
    """Return whether the cache contains the OWN artifacts with this version's programs."""
    built = find_artifacts()
    if not (built.kernel and built.ramdisk and built.software):
        return False
    if SHIPPED.exists():
        return is_unpacked(built.software)
    return not explain_stale(_plan(BuildOptions(default_source=True))["software"])


def is_imported(root: Path) -> bool:
    """Return whether the cached image `root` was imported with `--from`."""
    record = read_record(root)
    return record is not None and ORIGIN in record[0]


def has_shipped() -> bool:
    """Return whether prebuilt files are available, so that no compiler is needed."""
    if SHIPPED.exists():
        return True
    plan = _plan(BuildOptions(default_source=True))
    return all(PACKAGE in plan[name].inputs for name in OWN)


def _walk(artifacts: Iterable[Artifact]) -> Iterator[Artifact]:
    for artifact in artifacts:
        yield artifact
        yield from _walk(artifact.needs)
        if artifact.uses and explain_stale(artifact):
            yield from artifact.uses


def _describe_work(
    wanted: Iterable[Artifact], forced: Collection[Artifact], options: BuildOptions
) -> PendingBuild:
    stale = [one for one in _walk(wanted) if one in forced or explain_stale(one)]
    made = frozenset(one.name.split()[0] for one in stale if PACKAGE not in one.inputs)
    return PendingBuild(
        made,
        copied=frozenset(one.name for one in stale if PACKAGE in one.inputs),
        downloads="sources" in made or ("userland" in made and not options.recipe),
        root_mib=options.size_mib,
    )


def describe_build(names: Collection[str]) -> PendingBuild:
    """Return what `build_named` would have to do with the default options."""
    plan = _plan_with(names, options := BuildOptions())
    return _describe_work([plan[name] for name in names], (), options)


def list_own() -> list[Artifact]:
    """Return the OWN artifacts, as `ssi build all` makes them."""
    plan = _plan(BuildOptions())
    return [plan[name] for name in OWN]


def _build_kernel(
    kernel: Artifact, options: BuildOptions, report: Report, work: PendingBuild, *, force: bool
) -> None:
    """Build the kernel, and fetch the packages that `work` needs during its compilation."""
    beside = report.beside()

    def download() -> None:
        try:
            if {"kernel", "userland"} <= work.made:
                download_packages(options, beside)
            if {"kernel", "sources"} <= work.made:
                ensure(sources_artifact(), beside)
                beside.finish()
        except SsiError as error:
            hint = f"hint: {error.hint}\n" if error.hint else ""
            report.note(
                f"{error}\n{hint}The kernel build continues, and the next build will reuse its "
                "result."
            )
            raise

    with Beside(download):
        ensure(kernel, report, force=force)
        report.finish()
        if options.source or options.default_source:
            remember_source(VIRTUAL, options.source)


def _list_userlands(wanted: Iterable[Artifact]) -> list[Artifact]:
    """Return each userland that is among `wanted` or is needed by them, once."""
    userlands: dict[str, Artifact] = {}
    for one in _walk(wanted):
        if one.name.startswith("userland "):
            userlands.setdefault(one.file, one)
    return [*userlands.values()]


def _expire_sources(wanted: Iterable[Artifact], forced: Collection[Artifact]) -> None:
    """Give the patched programs Debian's updates whenever the default userland gets them."""
    default = plan_userland(BuildOptions()).file
    for userland in _list_userlands(wanted):
        if userland.file == default and (userland in forced or explain_stale(userland)):
            expire(sources_artifact())


def _compile_patched(wanted: Iterable[Artifact], report: Report) -> Beside:
    """Download the sources that `wanted` need; return the thread that compiles the programs."""
    programs = {one.name: one for one in _walk(wanted) if one.name.startswith("patched ")}
    if programs:
        # Not in the thread: the installation of the userland locks the package lists.
        ensure(sources_artifact(), report)
    beside = report.beside()

    def compile_all() -> None:
        for program in programs.values():
            ensure(program, beside)
        beside.finish()

    return Beside(compile_all)


def build_named(
    names: Collection[str], options: BuildOptions, report: Report, output: Path | None = None
) -> None:
    """Build the stale artifacts in `names` and their dependencies, a root image as `output`."""
    forced_names = names if options.force else ()
    plan = _plan_with(names, options, forced_names)
    needed = [name for name in OWN if name in names or "root" in names]
    if take_supplied([plan[name] for name in needed if name not in forced_names], report):
        plan = _plan_with(names, options, forced_names)
    wanted = [plan[name] for name in names if name in plan]
    forced = wanted if options.force else []
    _expire_sources(wanted, forced)
    require_build(work := _describe_work(wanted, forced, options))
    if "kernel" in needed or any(one.name == "kernel" for one in _walk(wanted)):
        _build_kernel(plan["kernel"], options, report, work, force=plan["kernel"] in forced)
    for kernel in wanted:
        if kernel.name.startswith("kernel "):
            _build_kernel(kernel, options, report, PendingBuild(), force=kernel in forced)
    # The installation of a userland keeps only one CPU busy.
    with _compile_patched(wanted, report):
        for userland in _list_userlands(wanted):
            ensure(userland, report, force=userland in forced)
        report.finish()
    for name in OWN[1:]:
        if name in needed:
            ensure(plan[name], report, force=plan[name] in forced)
    report.finish()
    if output:
        export(plan["root"], output, report)
    elif "root" in names:
        # stat() does not reveal every change of a directory or a pipe.
        ensure(plan["root"], report, force=options.force or bool(options.origin))


def build(
    what: str,
    options: BuildOptions,
    report: Report,
    output: Path | None = None,
    driver: Driver = DEFAULT,
) -> None:
    """Build the target `what` in MADE. `driver` chooses the kernel, or adds one to "all"."""
    kernel = driver.build.name
    names = {"kernel": (kernel,), "all": (*MADE["all"], kernel)}.get(what, MADE[what])
    build_named(dict.fromkeys(names).keys(), options, report, output)


def describe_file(name: str, path: Path, stale: str = "") -> BuildStatus:
    """Return the status of a file, with the disk space that it uses."""
    return BuildStatus(name, str(path), stale, path.stat().st_blocks * 512 if path.exists() else 0)


def list_status(options: BuildOptions, driver: Driver = DEFAULT) -> list[BuildStatus]:
    """Return the status of each artifact that a cluster with this driver needs."""
    artifacts = _plan_with([driver.build.name], options).values()
    return [describe_file(one.name, one.path, explain_stale(one) or "") for one in artifacts]

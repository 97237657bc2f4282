# SPDX-License-Identifier: GPL-2.0-or-later
"""The userland: a distribution's files in one tar, made without being root."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import pwd
import re
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from pathlib import Path

from ssi.common.errors import BuildError, UsageError
from ssi.host.build.apt import Apt
from ssi.host.build.command import Command, require_tools, run
from ssi.host.build.digest import digest_files, digest_text
from ssi.host.build.mirrors import find_mirror, find_security, read_acquire_options
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.plan import Artifact, locked, make_work_dir, staged
from ssi.host.build.recipe import DEFAULT, Recipe, read_recipe
from ssi.host.build.series import explain_untested

WORD = re.compile(r"[a-z0-9][a-z0-9.+:-]*", re.ASCII)


def _list_suites(recipe: Recipe, suite: str) -> list[str]:
    return [suite, f"{suite}-updates", f"{suite}-security"] if suite in recipe.stable else [suite]


def name_user() -> str:
    """Return this user's name, or the number of a container's user who has no account."""
    try:
        return pwd.getpwuid(os.getuid()).pw_name
    except KeyError:
        return str(os.getuid())


def find_mode() -> str:
    """Return how mmdebstrap is to become root in its tree; raise BuildError if it cannot."""
    if os.getuid() == 0:
        return "root"
    require_tools("newuidmap", "unshare")
    _check_user_namespaces()
    user = name_user()
    names = (f"{user}:", f"{os.getuid()}:")
    for path in (Path("/etc/subuid"), Path("/etc/subgid")):
        lines = path.read_text().splitlines() if path.exists() else []
        if not any(line.startswith(names) for line in lines):
            raise BuildError(
                f"{user} has no range of numbers in {path}, which the root's owners need",
                hint=f"sudo usermod --add-subuids 100000-165535 --add-subgids 100000-165535 {user}",
            )
    return "unshare"


def _check_user_namespaces() -> None:
    """Raise BuildError if this system lets normal users have no user namespace."""
    # Ubuntu allows the namespace itself, and refuses only the map of users.
    tried = subprocess.run(["unshare", "-Ur", "true"], check=False, capture_output=True)
    if tried.returncode:
        raise BuildError(
            "this system allows no user namespaces, which a root is made in",
            hint="sudo sysctl kernel.unprivileged_userns_clone=1 user.max_user_namespaces=10000 "
            "kernel.apparmor_restrict_unprivileged_userns=0 (omit unknown keys), or build as root",
        )


@contextlib.contextmanager
def _using_cache(apt: Apt, work: Path) -> Iterator[list[str]]:
    """Yield the options with which mmdebstrap takes our lists, and keeps its packages with us."""
    archives = "/var/cache/apt/archives"
    options = ["--skip=update", "--skip=essential/unlink"]
    # mmdebstrap's own sync-in would bring this user's number and umask into the root.
    plain = "--owner=0", "--group=0", "--mode=u=rwX,go=rX", "--exclude=partial", "--exclude=lock"
    with tempfile.TemporaryDirectory(dir=work) as directory:
        for ours, theirs in (apt.lists, "/var/lib/apt/lists"), (apt.archives, archives):
            tar = Path(directory, f"{ours.name}.tar")
            run(Command(["tar", "-cf", tar, *plain, "-C", ours, "."]))
            options += [
                f'--setup-hook=mkdir -p "$1"{theirs}',
                f"--setup-hook=tar-in {tar} {theirs}",
            ]
        yield [*options, f"--customize-hook=sync-out {archives} {apt.archives}"]


def mmdebstrap_argv(
    recipe: Recipe, suite: str, packages: list[str], mode: str, settings: list[str], target: Path
) -> list[str]:
    """Return the command that makes the userland `target`; the lines of sources follow."""
    options = [
        f"--mode={mode}",
        "--variant=minbase",
        "--format=tar",
        f"--include={','.join(packages)}",
        # Recommended packages would bring documentation and daemons.
        '--aptopt=Apt::Install-Recommends "false"',
    ]
    options += [f"--aptopt={line}" for line in settings]
    options += [f"--dpkgopt=path-exclude={pattern}" for pattern in recipe.leave_out]
    options += [f"--dpkgopt=path-include={pattern}" for pattern in recipe.keep]
    if recipe.customize.exists():
        options.append(f"--customize-hook={recipe.customize}")
    return ["mmdebstrap", *options, suite, os.fspath(target)]


PHASES = (
    "downloading packages",
    "extracting archives",
    "installing essential",
    "installing remaining",
    "running --customize-hook",
    "cleaning package lists",
    "creating tarball",
    "success in",
)
"""Fragments of mmdebstrap's progress messages."""


@contextlib.contextmanager
def _open_directory() -> Iterator[Path]:
    """Yield a directory that mmdebstrap's root can read: that user cannot enter a closed home."""
    with tempfile.TemporaryDirectory(prefix="ssi-recipe-") as name:
        Path(name).chmod(0o755)
        yield Path(name)


def _bootstrap(
    recipe: Recipe, suite: str, packages: list[str], work: Path, target: Path, report: Report
) -> None:
    log = work / "bootstrap.log"
    done = 0

    def hear(line: str) -> None:
        nonlocal done
        if any(phase in line for phase in PHASES):
            done += 1
            report.progress(min(done, len(PHASES)), len(PHASES))

    if recipe.bootstrap.exists():
        run(Command([recipe.bootstrap, suite, target, *packages], log=log), hear)
        return
    require_tools("mmdebstrap", "apt-get", "tar")
    apt = Apt(make_work_dir(f"downloads/{suite}"), find_mirror(), find_security())
    if find_mirror().is_local:
        report.note("nodes cannot reach this host's own mirror: name another in their sources.list")
    mode, settings = find_mode(), read_acquire_options()
    try:
        with _open_directory() as directory, locked(f"downloads/{suite}", report):
            apt.update(_list_suites(recipe, suite), report)
            if recipe.directory == DEFAULT.resolve():
                Path(shutil.copy(recipe.customize, directory)).chmod(0o755)
                recipe = dataclasses.replace(recipe, directory=directory)
            program, *words = mmdebstrap_argv(recipe, suite, packages, mode, settings, target)
            sources = apt.sources.read_text().splitlines()
            # Two builds from the same packages are the same, files' times too.
            same = {"SOURCE_DATE_EPOCH": "0"}
            with _using_cache(apt, work) as options:
                run(Command([program, *options, *words, *sources], log=log, env=same), hear)
            apt.remove_outdated()
            for deb in apt.archives.glob("*.deb"):
                name, version, _ = deb.name.split("_")
                if suite == SUITE and (warning := explain_untested(name, version)):
                    report.note(warning)
    except BuildError as error:
        raise BuildError(
            f"the userland of {suite} could not be made: {error}", hint=error.hint
        ) from error


def userland_artifact(options: BuildOptions) -> Artifact:
    """Return the artifact of the userland's tar for `options`."""
    recipe = read_recipe(options.recipe)
    for word in (options.suite, *options.include):
        if not WORD.fullmatch(word):
            raise UsageError(f"{word!r} is no name of a suite or package")
    packages = recipe.packages(options.suite, options.include)
    programs = [path for path in (recipe.bootstrap, recipe.customize) if path.exists()]
    inputs = {
        **digest_files(programs, recipe.directory),
        **digest_files([Path(__file__)], Path(__file__).parent),
        "suite": options.suite,
        "packages": " ".join(packages),
        "leave_out": " ".join((*recipe.leave_out, "-", *recipe.keep)),
        "recipe": recipe.name,
    }
    # The default recipe is the same wherever `ssi` is installed: all installations share its image.
    place = "" if recipe.directory == DEFAULT.resolve() else recipe.directory
    variant = digest_text(f"{place} {' '.join(sorted(set(options.include)))}")[:8]

    def build(work: Path, report: Report) -> Path:
        report.step(f"install the packages of {recipe.name} {options.suite}")
        target = work / "userland.tar"
        with staged(target) as partial:
            # mmdebstrap ignores the temporary name's suffix, because --format is given.
            _bootstrap(recipe, options.suite, packages, work, partial, report)
        return target

    file = f"userland/{recipe.name}-{options.suite}-{variant}.tar"
    return Artifact(f"userland of {options.suite}", file, inputs, build)

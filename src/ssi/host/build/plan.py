# SPDX-License-Identifier: GPL-2.0-or-later
"""The build cache: artifacts, the records of their inputs, and locks against concurrent builds.

An artifact is rebuilt when the digest of one of its inputs changes.
"""

from __future__ import annotations

import contextlib
import dataclasses
import errno
import fcntl
import json
import shutil
from collections.abc import Callable, Iterator, Mapping
from contextvars import ContextVar
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host.build.digest import digest_file, digest_text
from ssi.host.build.options import Report
from ssi.host.disk import copy_disk, try_lock
from ssi.host.paths import cache_dir, make_own, work_dir

_CONTENTS = {
    "userland": "the distribution's packages for the nodes",
    "software": "ssi's programs for the nodes",
    "tools": "the programs that ssi needs in any root image",
    "root": "the image of the root file system",
}
"""Explains the artifacts whose names a user may not know, by their first words."""

FORMAT = 1
"""The format version of the record that is stored with each artifact."""

_RECORD = ".inputs.json"

held_locks: ContextVar[tuple[int, ...]] = ContextVar("held_locks", default=())
"""The descriptors of this thread's locks in the cache, which its tools inherit."""


class HostError(BuildError):
    """The host lacks a tool or disk space, so trying other kernel sources would not help."""


@dataclasses.dataclass(frozen=True)
class Artifact:
    """A file in the cache, with its inputs and the function that builds it.

    `build` gets its own directory, which keeps the files of an interrupted build, and returns the
    finished file in that directory. Artifacts in `needs` are made first.
    """

    name: str
    file: str
    inputs: Mapping[str, str]
    build: Callable[[Path, Report], Path]
    needs: tuple[Artifact, ...] = ()
    final: bool = False
    """No other artifact needs this file, so its possibly large contents need not be read."""
    uses: tuple[Artifact, ...] = ()
    """Tools of `build`, such as the kernel that runs it. A changed tool is no reason to rebuild."""
    is_prebuilt: bool = False
    """`build` only copies a finished file."""

    @property
    def path(self) -> Path:
        """Where the finished file is."""
        return cache_dir() / "images" / self.file

    @property
    def record(self) -> Path:
        """The file that records the artifact's inputs."""
        return self.path.with_name(self.path.name + _RECORD)

    @property
    def work(self) -> Path:
        """The artifact's build directory."""
        return work_dir() / self.file

    def all_inputs(self) -> dict[str, str]:
        """Return the digest of each input, and of the contents of each needed artifact."""
        return {**self.inputs, **{need.name: need.contents() for need in self.needs}}

    def contents(self) -> str:
        """Return the digest of the finished file, or of the inputs if the file is stale."""
        inputs = self.all_inputs()
        record = read_record(self.path)
        if record and self.path.exists() and record[0] == inputs:
            return record[1]
        return digest_text(json.dumps(inputs, sort_keys=True))


def read_record(path: Path) -> tuple[dict[str, str], str] | None:
    """Return the recorded digests of the inputs and contents of `path`, or None if invalid."""
    with contextlib.suppress(FileNotFoundError, NotADirectoryError, PermissionError, ValueError):
        match json.loads(Path(f"{path}{_RECORD}").read_text()):
            case {"format": int(form), "inputs": dict(inputs), "contents": str(contents)}:
                return (inputs, contents) if form == FORMAT else None
    return None


def explain_stale(artifact: Artifact) -> str | None:
    """Return why `artifact` has to be made, None for a fresh artifact."""
    if not artifact.path.exists():
        return "not built yet"
    record = read_record(artifact.path)
    if record is None:
        return "built from unknown inputs"
    if record == ({}, ""):
        return "expired"
    before, now = record[0], artifact.all_inputs()
    reasons = [f"{name} changed" for name in now if name in before and before[name] != now[name]]
    reasons += [f"{name} is new" for name in now if name not in before]
    reasons += [f"{name} is gone" for name in before if name not in now]
    if not reasons:
        return None
    more = f" and {len(reasons) - 3} more" if len(reasons) > 3 else ""
    return ", ".join(reasons[:3]) + more


def expire(artifact: Artifact) -> None:
    """Make `artifact` stale, for a reason that its inputs do not show."""
    if artifact.record.exists():
        with explain_disk(cache_dir()):
            _write_record(artifact, {}, "")


def _write_record(artifact: Artifact, inputs: Mapping[str, str], contents: str) -> None:
    record = {"format": FORMAT, "inputs": inputs, "contents": contents}
    with staged(artifact.record) as partial:
        partial.write_text(json.dumps(record, indent=1) + "\n")


@contextlib.contextmanager
def locked(name: str, report: Report) -> Iterator[None]:
    """Hold the cache's lock `name`. If this process is killed, its running tools keep the lock."""
    path = cache_dir() / "locks" / name.replace("/", "-")
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("w") as file:
        if not try_lock(file):
            report.note(f"waiting for another build of {name}")
            fcntl.flock(file, fcntl.LOCK_EX)
        token = held_locks.set((*held_locks.get(), file.fileno()))
        try:
            yield
        finally:
            held_locks.reset(token)
            fcntl.flock(file, fcntl.LOCK_UN)  # a tool's daemon, or a fork, may have the file open


@contextlib.contextmanager
def explain_disk(directory: Path) -> Iterator[None]:
    """Turn a full or unwritable disk into a one-line error with the remedy."""
    try:
        yield
    except OSError as error:
        if error.errno in {errno.ENOSPC, errno.EDQUOT}:
            raise full_disk(directory) from error
        if error.errno in {errno.EACCES, errno.EROFS, errno.EPERM}:
            raise BuildError(
                f"{error.filename or directory}: {error.strerror}",
                hint="set XDG_CACHE_HOME to a directory that you can write to",
            ) from error
        raise


def full_disk(directory: Path) -> BuildError:
    """Return the error for a full disk."""
    return HostError(
        f"no space left on the disk that holds {directory}",
        hint="free some space (a build needs 4 GB), or set XDG_CACHE_HOME to a directory on a "
        "larger disk; then run the build again, and it will resume",
    )


def _publish(artifact: Artifact, built: Path) -> None:
    """Move `built` into the cache atomically: readers see the old file or the new file."""
    artifact.path.parent.mkdir(parents=True, exist_ok=True)
    contents = "" if artifact.final else digest_file(built)
    inputs = artifact.all_inputs()
    # In this order: a crash in between leaves an artifact that counts as stale, not as fresh.
    artifact.record.unlink(missing_ok=True)
    # An unchanged file keeps its mtime, because a start upgrades a root disk if the software's
    # mtime has changed.
    if contents and artifact.path.exists() and digest_file(artifact.path) == contents:
        built.unlink()
    else:
        move_file(built, artifact.path)
    _write_record(artifact, inputs, contents)


def move_file(built: Path, target: Path) -> None:
    """Move a file out of a build directory, which may be on another file system."""
    try:
        built.rename(target)
    except OSError as error:
        if error.errno != errno.EXDEV:
            raise
        copy_disk(built, target)
        shutil.copymode(built, target)
        built.unlink()


def _announce(artifact: Artifact, reason: str) -> str:
    contents = _CONTENTS.get(artifact.name.split()[0])
    name = f"{artifact.name} ({contents})" if contents else artifact.name
    if artifact.is_prebuilt:
        return f"copying the prebuilt {name}"
    return f"building {name}: {reason}" if artifact.path.exists() else f"building {name}"


def ensure(artifact: Artifact, report: Report, *, force: bool = False) -> Path:
    """Build `artifact` and its dependencies where stale; return the finished file.

    `force` does not apply to the dependencies.
    """
    for need in artifact.needs:
        ensure(need, report)
    if artifact.uses and (force or explain_stale(artifact)):
        for tool in artifact.uses:
            ensure(tool, report)
    with explain_disk(cache_dir()), locked(artifact.file, report):
        # Check under the lock: another process may have built the artifact meanwhile.
        reason = "forced" if force else explain_stale(artifact)
        if reason:
            report.note(_announce(artifact, reason))
            _publish(artifact, _build(artifact, report))
    return artifact.path


def make_work_dir(name: str) -> Path:
    """Return the directory `name` among those in which builds run."""
    if not work_dir().is_relative_to(cache_dir()):
        make_own(work_dir(), "XDG_CACHE_HOME")
    (work_dir() / name).mkdir(parents=True, exist_ok=True)
    return work_dir() / name


def _build(artifact: Artifact, report: Report) -> Path:
    if not work_dir().is_relative_to(cache_dir()):
        report.note(
            f"building in {work_dir()}, because make and apt cannot handle the path {cache_dir()}"
        )
    return artifact.build(make_work_dir(artifact.file), report)


def export(artifact: Artifact, target: Path, report: Report) -> None:
    """Build `artifact` as the file `target`; the cache's own copy stays as it is."""
    for need in artifact.needs:
        ensure(need, report)
    with explain_disk(cache_dir()), locked(artifact.file, report):
        move_file(_build(artifact, report), target)


def remove(path: Path) -> None:
    """Remove `path`, a file or a directory, if it is there."""
    if path.is_dir() and not path.is_symlink():
        shutil.rmtree(path)
    else:
        path.unlink(missing_ok=True)


@contextlib.contextmanager
def staged(path: Path) -> Iterator[Path]:
    """Yield a temporary name, which is renamed to `path` only if the block succeeds."""
    partial = path.with_name(path.name + ".partial")
    remove(partial)
    try:
        yield partial
    except BaseException:
        remove(partial)
        raise
    remove(path)
    partial.replace(path)

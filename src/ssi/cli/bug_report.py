# SPDX-License-Identifier: GPL-2.0-or-later
"""Write an archive with the information that a bug report needs.

The archive contains the versions of ssi and of this host's software, the output
of `ssi doctor`, and the settings and logs of each cluster. It also contains the
logs of the last start that failed. The command sends nothing anywhere.

The archive contains no disks, no keys, and no logs of your own programs. A
console's log ends where a user has logged in. Logins in URLs, and values with
names such as "password", are removed. Paths, host names and the names of your
programs remain, so look at the archive before you publish it.
"""

from __future__ import annotations

import argparse
import contextlib
import importlib.metadata
import io
import os
import platform
import re
import tarfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path

from ssi.cli.doctor import render_checks
from ssi.cli.main import VERSION
from ssi.cli.output import print_line, talk
from ssi.common.errors import SsiError
from ssi.host.build.artifacts import has_shipped
from ssi.host.cluster.history import ClusterLogs
from ssi.host.cluster.key import read_key
from ssi.host.cluster.spec import ClusterPlace, list_kept, parse_cluster, require_kept
from ssi.host.doctor import MODULES, examine_host
from ssi.host.paths import CLUSTER_CONFIG, TOP, failed_boot_dir
from ssi.host.redaction import cut_session, redact
from ssi.host.versions import render_versions

LOGS = "*.log", "*.log.1", "*.driver", "*.console"
"""The files of a log directory that ssi or a kernel has written."""

Member = tuple[str, str]
"""The name and the text of a file in the archive."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument(
        "-c",
        "--cluster",
        metavar="CLUSTER",
        type=parse_cluster,
        help="include only this cluster, which may be running or stopped",
    )
    parser.add_argument(
        "file",
        metavar="FILE",
        type=Path,
        nargs="?",
        help="the archive, which must not exist yet (default: ssi-bug-report-TIME.tar.gz)",
    )


def _read(path: Path) -> str:
    try:
        return path.read_text(errors="replace")
    except OSError as error:
        return f"{path} cannot be read: {error.strerror}\n"


def _describe_versions() -> Iterator[str]:
    yield render_versions(VERSION)
    yield f"installed in {TOP}"
    yield f"\nhost: {platform.platform()}"
    with contextlib.suppress(OSError):
        yield platform.freedesktop_os_release()["PRETTY_NAME"]
    models = re.findall(r"^model name\s*: (.*)", _read(Path("/proc/cpuinfo")), re.MULTILINE)
    yield from (f"{models.count(model)} CPUs: {model}" for model in sorted(set(models)))
    yield f"\nPython {platform.python_version()}"
    for name in MODULES:
        with contextlib.suppress(importlib.metadata.PackageNotFoundError):
            yield f"{name} {importlib.metadata.version(name)}"


def _ask_doctor() -> str:
    try:
        shipped = has_shipped()
        return render_checks(examine_host(shipped=shipped), shipped=shipped)
    except SsiError as error:  # the report is most needed when something is broken
        return f"ssi doctor has failed: {error}"


def _read_logs(directory: Path, prefix: str) -> Iterator[Member]:
    for path in sorted(path for pattern in LOGS for path in directory.glob(pattern)):
        text = _read(path)
        yield f"{prefix}/{path.name}", cut_session(text) if path.suffix == ".console" else text


def _collect(places: Iterable[ClusterPlace]) -> Iterator[Member]:
    yield "versions.txt", "\n".join(_describe_versions()) + "\n"
    yield "doctor.txt", _ask_doctor() + "\n"
    for place in places:
        yield f"{place.id}/{place.spec.name}", _read(place.spec)
        yield from _read_logs(place.logs, str(place.id))
    yield from _read_logs(failed_boot_dir(), failed_boot_dir().name)
    if CLUSTER_CONFIG.exists():
        with contextlib.closing(ClusterLogs(None, ())) as logs:
            yield "nodes.log", "".join(f"{line}\n" for line in logs.read_all())


def _list_keys() -> Iterator[bytes]:
    for place in list_kept():
        with contextlib.suppress(OSError, SsiError):
            yield read_key(place)


def _write(file: io.BufferedWriter, directory: str, members: Iterable[Member]) -> None:
    keys = list(_list_keys())
    with tarfile.open(fileobj=file, mode="w:gz") as archive:
        for name, text in members:
            data = redact(text, keys).encode(errors="replace")
            header = tarfile.TarInfo(f"{directory}/{name}")
            header.size, header.mtime = len(data), int(time.time())
            archive.addfile(header, io.BytesIO(data))


def run(args: argparse.Namespace) -> int:
    """Write the archive, and print its name."""
    places = [require_kept(ClusterPlace(args.cluster))] if args.cluster else list_kept()
    name = time.strftime("ssi-bug-report-%Y%m%d-%H%M%S")
    path: Path = args.file or Path(f"{name}.tar.gz")
    try:
        with contextlib.ExitStack() as on_failure:
            fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
            on_failure.callback(path.unlink)
            with os.fdopen(fd, "wb") as file:
                _write(file, name, _collect(places))
            on_failure.pop_all()
    except OSError as error:
        raise SsiError(f"cannot write {path}: {error.strerror}") from error
    print_line(str(path))
    talk("Look at the archive before you publish it: it contains paths and host names.")
    return 0

# SPDX-License-Identifier: GPL-2.0-or-later
"""Fetches prebuilt images from SSI_IMAGES, a directory or URL with the output of `make package`.

Each file has the digest of its sources in its name, and its checksum in SHA256SUMS.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import tempfile
from collections.abc import Iterable, Mapping
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.host.build.apt import IMPATIENT, download_file, explain_failure
from ssi.host.build.aptrun import has_apt
from ssi.host.build.command import Command, run
from ssi.host.build.credentials import split_login
from ssi.host.build.digest import digest_file, digest_text, sum_file
from ssi.host.build.options import Report
from ssi.host.build.plan import Artifact, ensure, explain_disk, explain_stale, make_work_dir
from ssi.host.build.shipped import adopt, decompress, list_portable_inputs
from ssi.host.nodes.backtrace import name_symbols
from ssi.host.paths import SHIPPED, cache_dir

SUMS = "SHA256SUMS"
SYMBOLS = ".debug"
TIMEOUT_S = 30


def name_image(artifact: Artifact, suffix: str = "") -> str:
    """Return the name of an artifact's file in such a directory."""
    digest = digest_text(json.dumps(list_portable_inputs(artifact), sort_keys=True))
    return f"{artifact.name}-{digest[:32]}{suffix}.zst"


def _download_without_apt(url: str, login: str, target: Path) -> None:
    """Download with urllib, for a copy of ssi from git on a host without apt."""
    import http.client  # noqa: PLC0415 - each start loads this module
    import urllib.request  # noqa: PLC0415 - as above

    if login:
        raise BuildError("a URL with a login needs apt on the host")
    try:
        with urllib.request.urlopen(url, timeout=TIMEOUT_S) as source, target.open("wb") as file:
            shutil.copyfileobj(source, file)
    except (urllib.error.URLError, ValueError, http.client.HTTPException) as error:
        if isinstance(error, urllib.error.HTTPError):
            error.close()
        raise BuildError(str(getattr(error, "reason", error))) from error


def _fetch(place: str, name: str, target: Path) -> Path:
    url, login = split_login(f"{place.rstrip('/')}/{name}")
    try:
        if "://" not in place:
            shutil.copyfile(Path(place, name), target)
        elif has_apt():
            download_file(url, None, target, IMPATIENT, login)
        else:
            _download_without_apt(url, login, target)
    except BuildError as error:
        raise BuildError(f"{name}: {explain_failure(error)}") from error
    except OSError as error:
        raise BuildError(f"{name}: {error.strerror or error}") from error
    return target


def _read_sums(place: str, work: Path) -> dict[str, str]:
    text = _fetch(place, SUMS, work / SUMS).read_text(errors="replace")
    return {name: checksum for checksum, name in re.findall(r"([0-9a-f]{64}) [ *](\S+)", text)}


def _fetch_checked(place: str, sums: Mapping[str, str], name: str, target: Path) -> Path:
    if name not in sums:
        raise BuildError("no image matches these sources")
    if sum_file(_fetch(place, name, target)) != sums[name]:
        raise BuildError(f"{name} has a wrong checksum")
    return target


def _check_kernel(file: Path) -> None:
    """A kernel from a newer distribution may need a newer C library."""
    file.chmod(0o755)
    try:
        run(Command([file, "--version"]))
    except (BuildError, OSError) as error:
        reason = str(error).splitlines()[-1].replace(os.fspath(file), file.name).strip()
        raise BuildError(f"the kernel does not run on this host ({reason})") from error


def _take(artifact: Artifact, place: str, sums: Mapping[str, str], work: Path) -> None:
    name, file = name_image(artifact), work / artifact.path.name
    decompress(_fetch_checked(place, sums, name, work / name), file)
    if artifact.name == "kernel":
        _check_kernel(file)
    if (symbols := name_image(artifact, SYMBOLS)) in sums:
        _fetch_checked(place, sums, symbols, Path(f"{name_symbols(file)}.zst"))
    ensure(adopt(artifact, file, digest_file(file)), Report())


def take_supplied(artifacts: Iterable[Artifact], report: Report) -> bool:
    """Replace the stale `artifacts` with files from SSI_IMAGES; return whether any was replaced."""
    place = os.path.expanduser(os.environ.get("SSI_IMAGES", ""))  # noqa: PTH111 - may be a URL
    if not place or SHIPPED.exists() or not (stale := [*filter(explain_stale, artifacts)]):
        return False
    report.step("fetch prebuilt images")
    failed: dict[str, str] = {}
    with explain_disk(cache_dir()), tempfile.TemporaryDirectory(dir=make_work_dir("")) as work:
        try:
            sums = _read_sums(place, Path(work))
        except BuildError as error:
            failed = {artifact.name: str(error) for artifact in stale}
        else:
            for artifact in stale:
                try:
                    _take(artifact, place, sums, Path(work))
                except BuildError as error:
                    failed[artifact.name] = str(error)
    if failed:
        reasons = "; ".join(dict.fromkeys(failed.values()))
        shown = re.sub(r"(?s)(?<=://).*@", "", place)
        report.note(f"SSI_IMAGES={shown}: {reasons}; building {', '.join(failed)} instead")
    return len(failed) < len(stale)

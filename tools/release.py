# SPDX-License-Identifier: GPL-2.0-or-later
"""The steps of `make release` before and after `make package`.

release.py check             refuse a tree that is not ready for a release
release.py finish DIRECTORY  add the source archive, the manual, the bill of materials and the
                             checksums to the packages in DIRECTORY, and check all files
"""

from __future__ import annotations

import datetime as dt
import importlib.metadata
import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
import urllib.parse
import zipfile
from collections.abc import Iterator
from pathlib import Path

from tools.components import Component, Contents

from ssi.cli.build import building
from ssi.cli.main import VERSION
from ssi.common.errors import SsiError
from ssi.host.build.digest import list_files, sum_file
from ssi.host.build.supplied import SUMS
from ssi.host.paths import TOP

PROJECT = tomllib.loads((TOP / "pyproject.toml").read_text())["project"]
NAME = f"ssi-{PROJECT['version']}"
PYPI_BYTES = 100_000_000
"""PyPI refuses a larger file."""
OF_MANUAL = "sphinx", "furo"
"""The HTML manual contains their scripts and style sheets."""

Entry = dict[str, object]


def ask_git(*words: str | Path) -> str:
    return subprocess.check_output(["git", "-C", TOP, *words], text=True).strip()


def check_tree() -> None:
    """Raise SsiError unless the files of the release would all come from one commit."""
    if not (TOP / ".git").exists():
        raise SsiError("a release is made from a clone, and this directory is none")
    if changed := ask_git("status", "--porcelain"):
        raise SsiError(f"the tree has changes:\n{changed}", hint="commit or remove them")
    if PROJECT["version"] != VERSION:
        raise SsiError(f"pyproject.toml and src/ssi/cli/main.py disagree about {VERSION}")
    if not re.search(rf"^## {re.escape(VERSION)}\b", (TOP / "NEWS.md").read_text(), re.MULTILINE):
        raise SsiError(f"NEWS.md has no entry for {VERSION}")


# -- archives ------------------------------------------------------------------------------------


def write_archives(directory: Path) -> None:
    """Write the source archive and the manual. Both take files from the wheel."""
    [path] = directory.glob(f"{NAME}-*.whl")
    with zipfile.ZipFile(path) as wheel, tempfile.TemporaryDirectory() as work:
        if not any(name.endswith("/xterm.js") for name in wheel.namelist()):
            raise SsiError("the wheel lacks xterm.js, because its download has failed")
        wheel.extractall(work, [name for name in wheel.namelist() if name.startswith(NAME)])
        # With this file, the archive is also a source distribution for pip.
        info = Path(work, f"{NAME}.dist-info/METADATA").rename(Path(work, "PKG-INFO"))
        source = directory / f"{NAME}.tar.gz"
        ask_git("archive", f"--prefix={NAME}/", f"--add-file={info}", "-o", source, "HEAD")
        Path(work, f"{NAME}.data/data/share/doc/ssi/html").rename(Path(work, f"{NAME}-manual"))
        tar = "tar", "--sort=name", "--owner=0", "--group=0", "-C", work, "-czf"
        subprocess.run([*tar, directory / f"{NAME}-manual.tar.gz", f"{NAME}-manual"], check=True)


# -- the bill of materials -----------------------------------------------------------------------


def make_entry(name: str, version: str, purl: str) -> Entry:
    return {"type": "library", "name": name, "version": version, "purl": purl}


def make_debian_entry(name: str, version: str) -> Entry:
    quoted = (urllib.parse.quote(word, safe=":") for word in (name, version))
    return make_entry(name, version, f"pkg:deb/debian/{'@'.join(quoted)}?arch=source")


def describe_debian(component: Component) -> Entry:
    """Return a source package, with each licence that its copyright file names."""
    entry = make_debian_entry(component.name, component.version)
    if names := sorted({*re.findall(r"^License: *(\S.*)", component.notice, re.MULTILINE)}):
        entry["licenses"] = [{"license": {"name": name.strip()}} for name in names]
    if component.is_patched:
        entry["pedigree"] = {"notes": "Changed by the patches in the directory image of ssi."}
    if linked := re.findall(r"(\S+) \(= (\S+)\)", " ".join(component.built_using)):
        entry["components"] = [make_debian_entry(*one) for one in linked]
    return entry


def list_python(directory: Path) -> Iterator[Entry]:
    """Yield the Python packages in the Debian package and in the manual."""
    [deb] = directory.glob("ssi_*.deb")
    listing = subprocess.check_output(["dpkg-deb", "--contents", deb], text=True)
    versions = dict(re.findall(r"/([\w.]+)-([^/-]+)\.dist-info/$", listing, re.MULTILINE))
    del versions["ssi"]
    versions |= {name: importlib.metadata.version(name) for name in OF_MANUAL}
    for name, version in sorted(versions.items()):
        yield make_entry(name, version, f"pkg:pypi/{name.lower().replace('_', '-')}@{version}")


def write_bill(directory: Path) -> None:
    """Write the software bill of materials, in the format CycloneDX."""
    with building() as report:
        components = Contents(report).components
    committed = dt.datetime.fromtimestamp(int(ask_git("log", "-1", "--format=%ct")), dt.UTC)
    ours = {
        "type": "application",
        "name": "ssi",
        "version": VERSION,
        "licenses": [{"expression": PROJECT["license"]}],
        "properties": [{"name": "commit", "value": ask_git("rev-parse", "HEAD")}],
    }
    bill = {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"timestamp": committed.isoformat(), "component": ours},
        "components": [*map(describe_debian, components), *list_python(directory)],
    }
    (directory / f"{NAME}.cdx.json").write_text(json.dumps(bill, indent=1) + "\n")


# -- checks --------------------------------------------------------------------------------------


def check_files(directory: Path) -> None:
    """Raise SsiError or CalledProcessError if PyPI or Debian would refuse a file."""
    for_pypi = [directory / f"{NAME}.tar.gz", *directory.glob("*.whl")]
    for path in for_pypi:
        if (size := path.stat().st_size) >= PYPI_BYTES:
            raise SsiError(f"{path.name} has {size} bytes, but PyPI accepts only {PYPI_BYTES}")
    subprocess.run([sys.executable, "-m", "twine", "check", "--strict", *for_pypi], check=True)
    subprocess.run(["lintian", "--fail-on=error", *directory.glob("*.deb")], check=True)


def finish(directory: Path) -> None:
    os.umask(0o022)
    check_tree()
    write_archives(directory)
    write_bill(directory)
    check_files(directory)
    files = [path for path in list_files(directory) if path != directory / SUMS]
    sums = "".join(f"{sum_file(path)}  {path.relative_to(directory)}\n" for path in files)
    (directory / SUMS).write_text(sums)


if __name__ == "__main__":
    try:
        match sys.argv[1:]:
            case ["check"]:
                check_tree()
            case ["finish", str(target)]:
                finish(Path(target).absolute())
            case _:
                sys.exit(__doc__)
    except SsiError as failure:
        sys.exit(f"{failure}\n{failure.hint or ''}".strip())
    except subprocess.CalledProcessError as failure:
        sys.exit(str(failure))

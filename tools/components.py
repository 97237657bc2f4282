# SPDX-License-Identifier: GPL-2.0-or-later
"""Lists the works of others that the packages and images contain, and writes their licences.

Each work is named by the source package from which Debian has built it.
"""

from __future__ import annotations

import io
import platform
import re
import tarfile
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

import zstandard

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.build import virtiofsd
from ssi.host.build.apt import Apt
from ssi.host.build.artifacts import list_own, plan_userland
from ssi.host.build.bundles import APT
from ssi.host.build.command import Command, find_tool, run
from ssi.host.build.cpio import read_archive
from ssi.host.build.deb import unpack_deb
from ssi.host.build.ext4 import MKE2FS
from ssi.host.build.mirrors import find_mirror, find_security, parse_stanza
from ssi.host.build.options import SUITE, BuildOptions, Report
from ssi.host.build.patched import sources_artifact
from ssi.host.build.plan import ensure, locked, make_work_dir
from ssi.host.build.series import read_series

ZIPPED = ("python3-urwid", "python3-wcwidth", "python3-typing-extensions")
"""The private tools have these packages inside an archive."""

OF_HOST = ("libc6-dev", "libslirp0", "libglib2.0-0*", "libpcre2-8-0")
"""The host's packages whose code is in our static programs, or ships with the wheel's uplink."""
MUSL = "musl-dev"
XTERM = "libjs-xterm"

DOC, COMMON = Path("usr/share/doc"), Path("usr/share/common-licenses")

LINUX = """\
Linux is under the GNU General Public License, version 2 only, with an exception for system calls.
The file COPYING and the directory LICENSES in its source have the exact terms.

License: GPL-2
"""


class Component(Value):
    """A source package of Debian."""

    name: str
    version: str
    suite: str
    notice: str
    """Debian's copyright file."""
    is_patched: bool = False
    built_using: tuple[str, ...] = ()
    """The source packages whose code Debian has linked in statically, as NAME (= VERSION)."""


class Userland:
    """The packages of the userland archive, from which the ramdisk and the private tools come."""

    def __init__(self, archive: Path) -> None:
        self.files: dict[Path, str] = {}
        with tarfile.open(archive) as tar:
            for member in tar:
                path = Path(member.name)
                is_wanted = path.name in {"copyright", "status"} or path.suffix == ".list"
                if member.isreg() and (is_wanted or path.parent == COMMON):
                    file = tar.extractfile(member)
                    self.files[path] = file.read().decode(errors="replace") if file else ""
        status = self.files[Path("var/lib/dpkg/status")]
        self.packages = [parse_stanza(one) for one in status.strip().split("\n\n")]

    def list_owners(self, programs: set[str]) -> Iterator[dict[str, str]]:
        """Yield the packages that have one of `programs`, and those of ZIPPED."""
        owners = set(ZIPPED)
        for path, text in self.files.items():
            code = re.findall(r"^/usr/(?:bin|sbin|lib).*", text, re.MULTILINE)
            if path.suffix == ".list" and any(Path(one).name in programs for one in code):
                owners.add(path.stem.partition(":")[0])
        return (one for one in self.packages if one["package"] in owners)

    def find_notice(self, source: str) -> str:
        """Return a source's copyright file. Some packages only have a link to a sibling's."""
        siblings = (one["package"] for one in self.packages if name_source(one)[0] == source)
        notices = (self.files.get(DOC / name / "copyright") for name in siblings)
        if not (notice := next(filter(None, notices), "")):
            raise BuildError(f"the userland has no copyright file for {source}")
        return notice


def name_source(fields: dict[str, str]) -> tuple[str, str]:
    """Return the name and the version of a package's source."""
    name, _, version = fields.get("source", fields["package"]).partition(" ")
    return name, version.strip("()") or fields["version"]


def describe(fields: dict[str, str], notice: str) -> Component:
    """Return the source of a package of the nodes' suite."""
    linked = ",".join(fields.get(key, "") for key in ("built-using", "static-built-using"))
    built_using = sorted({one.strip() for one in linked.split(",")} - {""})
    return Component(*name_source(fields), SUITE, notice, built_using=tuple(built_using))


def list_programs(ramdisk: Path, software: Path) -> set[str]:
    """Return the names of the programs and libraries in both images."""
    cpio = zstandard.ZstdDecompressor().stream_reader(io.BytesIO(ramdisk.read_bytes())).read()
    paths = [one.path for one in read_archive(cpio) if one.read().startswith((b"\x7fELF", b"#!"))]
    with tarfile.open(software) as tar:
        paths += [one.name for one in tar if one.isreg() and "/ssi/tools/" in one.name]
    return {Path(path).name for path in paths}


def list_bundled(userland: Userland, report: Report) -> Iterator[Component]:
    """Yield the sources of the programs that the packages ship for the host."""
    names = {name for bundle in (APT, MKE2FS, virtiofsd.BUNDLE) for name in bundle.files}
    downloads = make_work_dir("downloads/bundles")
    apt = Apt(downloads / "apt", find_mirror(), find_security())
    with locked("downloads/bundles", report), tempfile.TemporaryDirectory() as work:
        apt.update([SUITE, f"{SUITE}-security"], report)
        for name in sorted({*names, XTERM}):
            fields, tree = parse_stanza(apt.describe(name)), Path(work, name)
            unpack_deb(apt.download(apt.newest(name), downloads), tree)
            if (path := tree / DOC / name / "copyright").exists():
                yield describe(fields, path.read_text(errors="replace"))
            else:
                yield describe(fields, userland.find_notice(name_source(fields)[0]))


def list_linked() -> Iterator[Component]:
    """Yield the sources of this host's libraries that our programs contain or come with."""
    suite = platform.freedesktop_os_release().get("VERSION_CODENAME", SUITE)
    patterns = [*OF_HOST, MUSL] if find_tool("musl-gcc") else OF_HOST
    fields = "--showformat=${db:Status-Status} ${Package} ${source:Package} ${source:Version}\\n"
    for line in run(Command(["dpkg-query", "--show", fields, *patterns])).splitlines():
        if line.startswith("installed "):
            _, package, name, version = line.split()
            notice = ("/" / DOC / package / "copyright").read_text(errors="replace")
            yield Component(name, version, suite, notice)


def list_patched(report: Report) -> Iterator[Component]:
    """Yield Linux and the patched programs."""
    yield Component("linux", read_series().tested[0].version, SUITE, LINUX, is_patched=True)
    with tarfile.open(ensure(sources_artifact(), report)) as sources:
        for member in sources:
            if found := re.fullmatch(r"source/(.+)_(.+)\.debian\.tar\.\w+", member.name):
                with tarfile.open(fileobj=sources.extractfile(member)) as debian:
                    file = debian.extractfile("debian/copyright")
                    notice = file.read().decode(errors="replace") if file else ""
                yield Component(found[1], found[2], SUITE, notice, is_patched=True)


class Contents:
    """All works of others in the built images, and in the programs that we ship for the host."""

    def __init__(self, report: Report) -> None:
        _, ramdisk, software = list_own()
        self._userland = userland = Userland(ensure(plan_userland(BuildOptions()), report))
        owners = userland.list_owners(list_programs(ramdisk.path, software.path))
        found: Iterable[Component] = (
            *(describe(one, userland.find_notice(name_source(one)[0])) for one in owners),
            *list_bundled(userland, report),
            *list_linked(),
            *list_patched(report),
        )
        unique = {(one.name, one.version): one for one in found}
        self.components = [unique[key] for key in sorted(unique)]

    def write_licences(self, directory: Path) -> None:
        """Write each copyright file, and the licence texts to which these files refer."""
        (directory / COMMON.name).mkdir(parents=True, exist_ok=True)
        for one in self.components:
            version = one.version.rpartition(":")[2]
            (directory / f"{one.name}_{version}.txt").write_text(one.notice)
        for path, text in self._userland.files.items():
            if path.parent == COMMON:
                (directory / COMMON.name / path.name).write_text(text)

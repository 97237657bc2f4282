# SPDX-License-Identifier: GPL-2.0-or-later
"""Debian's packages through a private apt configuration; the host's configuration is only read."""

from __future__ import annotations

import contextlib
import email
import itertools
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.build.command import Command, find_tool, require_tools, run
from ssi.host.build.options import Report
from ssi.host.build.plan import staged

ETC, LISTS = Path("/etc/apt"), Path("/var/lib/apt/lists")

SUITES = frozenset({
    "oldstable", "stable", "testing", "unstable", "sid", "experimental",
    "bullseye", "bookworm", "trixie", "forky", "duke",
})  # fmt: skip
"""Names by which a line of sources is known to be Debian's."""

OPTIONS = """\
# Made by ssi; read after the host's own configuration, of which proxies and logins stay in force.
Dir::Etc::sourcelist "{directory}/sources.list";
Dir::Etc::sourceparts "-";
Dir::Etc::preferences "-";
Dir::Etc::preferencesparts "-";
Dir::State "{directory}/state";
Dir::State::lists "{directory}/lists";
Dir::State::status "{directory}/status";
Dir::Cache "{directory}/cache";
Dir::Log "{directory}/log";
APT::Default-Release "";
APT::Sandbox::User "root";
APT::Architecture "{architecture}";
Acquire::Languages "none";
Acquire::Retries "3";
#clear APT::Architectures;
APT::Architectures:: "{architecture}";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""


class Source(Value):
    """One entry of the host's lists of package sources."""

    uris: tuple[str, ...]
    suites: tuple[str, ...]
    components: tuple[str, ...]
    options: tuple[tuple[str, str], ...] = ()
    key: str = ""
    """A key that is written out in the entry itself."""


class Mirror(Value):
    """A source of Debian's packages, with the key that verifies their signatures."""

    uri: str
    options: tuple[tuple[str, str], ...] = ()
    key: str = ""

    @property
    def is_local(self) -> bool:
        """Whether the mirror is on this machine, where no node finds it."""
        return bool(re.match(r"file:|copy:|\w+://(localhost\b|127\.|\[::1])", self.uri))

    def line(self, suite: str, key_file: Path | None = None) -> str:
        """Return the line of a sources.list for `suite`."""
        options = dict(self.options)
        if self.key and key_file:
            options["signed-by"] = os.fspath(key_file)
        words = " ".join(f"{name}={value}" for name, value in options.items())
        return f"deb {f'[{words}] ' if words else ''}{self.uri} {suite} main"


KEPT_OPTIONS = ("signed-by", "trusted", "allow-insecure", "check-valid-until")


def _keep_options(options: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    return tuple((name, options[name]) for name in KEPT_OPTIONS if options.get(name))


def parse_list(text: str) -> list[Source]:
    """Return the entries of `text`, in the one-line format of sources.list."""
    pattern = re.compile(r"deb\s+(?:\[([^\]]*)\]\s*)?(\S+)\s+(\S+)\s*(.*)")
    sources = []
    for line in text.splitlines():
        if not (matched := pattern.fullmatch(line.partition("#")[0].strip())):
            continue
        words = (word.partition("=") for word in (matched[1] or "").split())
        options = {name.lower(): value for name, _, value in words}
        sources.append(
            Source((matched[2],), (matched[3],), tuple(matched[4].split()), _keep_options(options))
        )
    return sources


def _parse_stanza(text: str) -> dict[str, str]:
    """Return the fields of `text`, whose format is that of a mail's head."""
    fields = email.message_from_string(text.strip("\n")).items()
    return {name.lower(): re.sub(r"\n[ \t]", "\n", value).strip() for name, value in fields}


def _unfold_key(text: str) -> str:
    """Return a key that stands in a field: its empty lines are written as a dot there."""
    return "\n".join("" if line.strip() == "." else line for line in text.strip().splitlines())


def parse_deb822(text: str) -> list[Source]:
    """Return the entries of `text`, in the format of `.sources` files."""
    uncommented = "\n".join(line for line in text.splitlines() if not line.startswith("#"))
    sources = []
    for stanza in re.split(r"\n[ \t]*\n", uncommented):
        fields = _parse_stanza(stanza)
        enabled = fields.get("enabled", "yes").lower() not in {"no", "false", "0", "off", "disable"}
        if not enabled or "deb" not in fields.get("types", "").split():
            continue
        is_inline = "BEGIN PGP" in fields.get("signed-by", "")
        key = _unfold_key(fields.pop("signed-by")) if is_inline else ""
        uris, suites, components = (
            tuple(fields.get(name, "").split()) for name in ("uris", "suites", "components")
        )
        sources.append(Source(uris, suites, components, _keep_options(fields), key))
    return sources


def read_sources(etc: Path = ETC) -> list[Source]:
    """Return all entries of the host's lists, in apt's order."""
    sources: list[Source] = []
    parts = sorted((etc / "sources.list.d").glob("*"))
    for path in (etc / "sources.list", *parts):
        try:
            text = path.read_text(errors="replace")
        except OSError:
            continue
        if path.suffix == ".list":
            sources += parse_list(text)
        elif path.suffix == ".sources":
            sources += parse_deb822(text)
    return sources


def _is_debian(suite: str) -> bool:
    return re.split("[-/]", suite)[0] in SUITES and not suite.endswith("security")


def _rank_origin(source: Source) -> int:
    """Return 0 if apt's last Release file says Debian, 2 if it names a vendor, 1 without one."""
    for uri, suite in itertools.product(source.uris, source.suites):
        place = re.sub(r"^[^:]*:(//)?([^/]*@)?", "", uri).rstrip("/").replace("_", "%5f")
        for name in "InRelease", "Release":
            with contextlib.suppress(OSError):
                text = (LISTS / f"{place}/dists/{suite}/{name}".replace("/", "_")).read_bytes()
                return 0 if b"Origin: Debian" in text.splitlines() else 2
    return 1


def _follow_list(uri: str) -> str:
    """Return the first mirror of a list in a file, which a root would lack; else return `uri`."""
    if uri.startswith("mirror+file:"):
        with contextlib.suppress(OSError):
            if first := re.search(r"(?m)^[^#\s]+", Path(uri.partition(":")[2]).read_text()):
                return first[0]
    return uri


def choose_mirror(sources: Iterable[Source], given: str = "") -> Mirror:
    """Return the mirror of Debian itself among `sources`; the URI `given` overrides them."""
    if given:
        return Mirror(given)
    for source in sorted(sources, key=_rank_origin):  # many vendors call their suite "stable"
        if "main" not in source.components or not any(map(_is_debian, source.suites)):
            continue
        for uri in source.uris:
            if not uri.startswith("cdrom:"):
                return Mirror(_follow_list(uri), source.options, source.key)
    raise BuildError(
        "no Debian mirror among this machine's package sources",
        hint="name a mirror: SSI_MIRROR=http://HOST/debian ssi build …"
        " (its keys: apt-get install debian-archive-keyring)",
    )


def find_mirror() -> Mirror:
    """Return the mirror this machine uses; SSI_MIRROR in the environment names another."""
    return choose_mirror(read_sources(), os.environ.get("SSI_MIRROR", ""))


def find_security() -> Mirror | None:
    """Return where this machine gets Debian's security updates, None if from nowhere."""
    for source in read_sources():
        for suite in source.suites:
            name, _, rest = suite.partition("-")
            if name in SUITES and rest == "security" and "main" in source.components:
                return Mirror(_follow_list(source.uris[0]), source.options, source.key)
    return None


def read_acquire_options() -> list[str]:
    """Return the host's proxies and https settings as lines of an apt.conf."""
    if not find_tool("apt-config"):
        return []
    lines = run(Command(["apt-config", "dump"])).splitlines()
    wanted = re.compile(r'Acquire::(https?|ftp)::\S*(Proxy|CA|Verify|Ssl|Timeout)\S* ".+";', re.I)
    return [line for line in lines if wanted.match(line)]


class Package(Value):
    """A version of a package that can be downloaded."""

    name: str
    version: str
    size: int
    sha256: str


class Apt:
    """An apt of our own in a directory of the cache."""

    def __init__(self, directory: Path, mirror: Mirror) -> None:
        require_tools("apt-get", "apt-cache")
        self._directory = directory
        self._mirror = mirror
        self._conf = directory / "apt.conf"

    def _update(self, suites: Sequence[str]) -> None:
        for name in ("lists/partial", "cache/archives/partial", "state", "log"):
            (self._directory / name).mkdir(parents=True, exist_ok=True)
        (self._directory / "status").touch()
        key_file = self._directory / "mirror.asc"
        key_file.write_text(self._mirror.key)
        architecture = run(Command(["dpkg", "--print-architecture"])).strip()
        options = OPTIONS.format(directory=self._directory, architecture=architecture)
        self._conf.write_text(options)
        lines = [self._mirror.line(suite, key_file) for suite in suites]
        (self._directory / "sources.list").write_text("\n".join(lines) + "\n")
        self._run("apt-get", "-o", "APT::Update::Error-Mode=any", "update")

    def _run(self, program: str, *words: str, cwd: Path | None = None) -> str:
        return run(Command([program, "-q", "-c", self._conf, *words], cwd=cwd))

    def update(self, suites: Sequence[str], report: Report) -> None:
        """Fetch the lists of `suites`; skip suites that the mirror lacks."""
        try:
            self._update(suites)
        except BuildError as error:
            there = [suite for suite in suites if self._has(suite)]
            if not there:
                raise BuildError(
                    f"the mirror {self._mirror.uri} has none of {', '.join(suites)}:\n{error}",
                    hint="see that this machine's own `apt-get update` works",
                ) from error
            report.note(f"the mirror has no {', '.join(set(suites) - set(there))}")
            self._update(there)

    def _has(self, suite: str) -> bool:
        try:
            self._update([suite])
        except BuildError:
            return False
        return True

    def names(self, prefix: str) -> list[str]:
        """Return the names of packages that begin with `prefix`."""
        return self._run("apt-cache", "pkgnames", prefix).split()

    def newest(self, name: str) -> Package:
        """Return the newest version of the package `name`."""
        fields = _parse_stanza(self._run("apt-cache", "--no-all-versions", "show", name))
        return Package(name, fields["version"], int(fields["size"]), fields["sha256"])

    def download(self, package: Package, directory: Path) -> Path:
        """Return the file of `package` in `directory`; download the file if missing."""
        version = package.version.replace(":", "%3a")
        wanted = directory / f"{package.name}_{version}.deb"
        if wanted.exists():
            return wanted
        # apt resumes a partial download in the same directory.
        fetching = directory / "fetching"
        fetching.mkdir(parents=True, exist_ok=True)
        self._run("apt-get", "download", f"{package.name}={package.version}", cwd=fetching)
        [found] = fetching.glob(f"{package.name}_*.deb")
        found.rename(wanted)
        return wanted


def unpack_deb(deb: Path, target: Path) -> None:
    """Unpack the files of the package `deb` as the directory `target`."""
    with staged(target) as partial:
        partial.mkdir(parents=True)
        run(Command(["dpkg-deb", "-x", deb, partial]))

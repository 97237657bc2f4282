# SPDX-License-Identifier: GPL-2.0-or-later
"""Downloads Debian's packages with a private apt configuration; the host's is only read."""

from __future__ import annotations

import os
import re
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.build.aptrun import run_apt
from ssi.host.build.digest import sum_file
from ssi.host.build.mirrors import (
    Mirror,
    find_archive,
    find_mirror,
    parse_list,
    parse_stanza,
    render_for_root,
)
from ssi.host.build.options import SUITE, Report
from ssi.host.build.plan import staged
from ssi.host.build.series import read_series

PATIENT = ("-oAcquire::Retries=3",)
NO_RETRY = "-oAcquire::Retries=0"
IMPATIENT = (NO_RETRY, "-oAcquire::http::Timeout=5", "-oAcquire::https::Timeout=5")
"""Short timeouts for a server that may be unreachable. A server that accepts the connection gets a
second attempt with the normal timeouts."""
PROBING = ("-oAcquire::Retries=1", "-oAcquire::http::Timeout=10", "-oAcquire::https::Timeout=10")
"""For `ssi doctor`, which must not wait minutes for an unresponsive server."""

FINAL = re.compile(
    r"Could not (connect|resolve)|Unable to connect|Cannot initiate|failure resolving"
    r"|wicked happened|Hash Sum mismatch|\s40[1347]\s"
)
"""Errors of apt which show that waiting longer will not help."""

REMEDIES = {
    r"NO_PUBKEY|Missing key": "add the mirror's key to /etc/apt/trusted.gpg.d;"
    " Debian's keys are in the package debian-archive-keyring",
    r"\s401\s": "give the login in SSI_MIRROR=https://USER:PASSWORD@HOST/debian,"
    " or in a file in /etc/apt/auth.conf.d that you can read",
    r"\s407\s": "give the proxy's login: http_proxy=http://USER:PASSWORD@HOST:PORT",
    r"(?i)certificate verif": "set SSL_CERT_FILE to the certificate of your network's CA",
}

OPTIONS = """\
Dir::Etc::sourcelist "{directory}/sources.list";
Dir::Etc::sourceparts "/dev/null";
Dir::Etc::preferences "/dev/null";
Dir::Etc::preferencesparts "/dev/null";
Dir::State "{directory}/state";
Dir::State::lists "{directory}/lists";
Dir::State::status "{directory}/status";
Dir::Cache "{directory}/cache";
Dir::Cache::archives "archives";
Dir::Cache::pkgcache "pkgcache.bin";
Dir::Cache::srcpkgcache "";
Dir::Log "{directory}/log";
APT::Default-Release "";
APT::Install-Recommends "false";
APT::Install-Suggests "false";
APT::Cmd::Pattern-Only "true";
APT::Get::AllowUnauthenticated "false";
Acquire::Languages "none";
Acquire::GzipIndexes "false";
Acquire::Retries "3";
APT::Get::List-Cleanup "false";
#clear APT::Update::Pre-Invoke;
#clear APT::Update::Post-Invoke;
#clear APT::Update::Post-Invoke-Success;
"""
"""Read after the host's own configuration, whose proxies and logins stay in force."""


class Package(Value):
    """A version of a package that can be downloaded."""

    name: str
    version: str
    size: int
    sha256: str


def explain_failure(error: BuildError) -> str:
    """Return the first error in apt's output, without the URL."""
    found = re.search(r"(?m)^\s*E: (?:Failed to fetch \S+\s+)?(.*)", str(error))
    return " ".join((found[1] if found else str(error)).split())


def _copy_files(text: str) -> str:
    """Replace `file:` by `copy:` in a URI or a source line; with `file:`, apt only makes links."""
    return re.sub(r"(?<!\S)file:", "copy:", text)


def _write_if_changed(path: Path, text: str) -> None:
    """Preserve the mtime of an unchanged file; otherwise apt parses all its lists again."""
    if not path.exists() or path.read_text() != text:
        path.write_text(text)


def _parse_uris(listed: str) -> list[tuple[str, str]]:
    """Return the names and SHA-256 checksums of the files in the output of `--print-uris`."""
    return re.findall(r"(?m)^'.*' (\S+) \d+ ?(?:SHA256:(\w+))?", listed)


def _find_remedy(error: BuildError) -> str:
    remedies = (remedy for pattern, remedy in REMEDIES.items() if re.search(pattern, str(error)))
    return next(remedies, "check the network and the proxy, or set SSI_MIRROR to another mirror")


def _attempt(fetch: Callable[[Sequence[str]], object], options: Sequence[str]) -> None:
    """Call `fetch` with `options`, and again with normal timeouts if the server is slow or busy."""
    try:
        fetch(options)
    except BuildError as error:
        if NO_RETRY not in options or FINAL.search(str(error)):
            raise
        fetch(PATIENT)


def choose_archive_options() -> Sequence[str]:
    """Return the options for the snapshot archive. Many networks cannot reach the default one."""
    return PATIENT if os.environ.get("SSI_ARCHIVE") else IMPATIENT


def download_file(
    uri: str, sha256: str | None, target: Path, options: Sequence[str], login: str = ""
) -> None:
    """Download a file with the host's proxies and logins; no Release file is needed."""
    with staged(target) as partial:
        words = ["download-file", _copy_files(uri), os.fspath(partial)]
        words += [f"SHA256:{sha256}"] if sha256 else []
        try:
            _attempt(
                lambda how: run_apt(["apt-helper", "-qq", *how, *words], logins=login), options
            )
        finally:
            Path(f"{partial}.FAILED").unlink(missing_ok=True)


def probe_mirror() -> str:
    """Return the mirror's URI without its login; raise BuildError unless it offers SUITE."""
    mirror = find_mirror()
    with tempfile.TemporaryDirectory() as directory:

        def fetch(name: str) -> None:
            uri = f"{mirror.uri.rstrip('/')}/dists/{SUITE}/{name}"
            download_file(uri, None, Path(directory, name), PROBING, mirror.login)

        try:
            try:
                fetch("InRelease")
            except BuildError as error:
                if not re.search(r"\s404\s|Failed to stat", str(error)):
                    raise
                fetch("Release")
        except BuildError as error:
            raise BuildError(
                f"cannot download {SUITE} from the mirror {mirror.uri}: {explain_failure(error)}",
                hint=_find_remedy(error),
            ) from error
    return mirror.uri


class Apt:
    """A private apt state in a directory of the cache. Offline, it uses its cached lists."""

    def __init__(self, directory: Path, mirror: Mirror, security: Mirror | None = None) -> None:
        self._directory = directory
        self._mirror = mirror
        self._security = security
        self._logins = mirror.login + (security.login if security else "")
        self.sources = directory / "sources.list"
        """The sources whose lists are complete."""
        self.lists = directory / "lists"
        self.archives = directory / "cache/archives"

    def _configure(self) -> None:
        for name in ("lists/partial", "cache/archives/partial", "state", "log"):
            (self._directory / name).mkdir(parents=True, exist_ok=True)
        _write_if_changed(self._directory / "status", "")

    def _run(
        self,
        program: str,
        *words: str,
        cwd: Path | None = None,
        hear: Callable[[str], None] = lambda _: None,
    ) -> str:
        options = OPTIONS.format(directory=self._directory)
        argv = program, "-q", *words
        return run_apt(argv, options=options, logins=self._logins, cwd=cwd, hear=hear)

    def _render_line(self, mirror: Mirror, suite: str, kind: str) -> str:
        key_file = self._directory / f"{suite}.asc"
        key_file.write_text(mirror.key)
        return kind + _copy_files(mirror.line(suite, key_file)).removeprefix("deb")

    def _fetch_lists(self, line: str, options: Sequence[str], report: Report) -> None:
        trial = self._directory / "trial.list"
        trial.write_text(f"{line}\n")
        words = [f"-oDir::Etc::sourcelist={trial}", "-oAPT::Update::Error-Mode=any", *options]
        words += ["-opkgCacheFile::Generate=false", "update"]
        try:
            self._run("apt-get", *words)
        except BuildError as error:
            if "is expired" not in str(error):
                raise
            self._run("apt-get", "-oAcquire::Check-Valid-Until=false", *words)
            suite = line.split()[-2]
            report.note(f"warning: the Release file of {suite} has expired; updates may be missing")

    def update(self, suites: Sequence[str], report: Report, kind: str = "deb") -> None:
        """Fetch the lists of `suites`. The first suite is needed; the others may be missing."""
        self._configure()
        before = self.sources.read_text().splitlines() if self.sources.exists() else []
        lines: list[str] = []
        for suite in suites:
            mirror = self._security if suite.endswith("-security") else self._mirror
            if mirror is None:
                continue
            line = self._render_line(mirror, suite, kind)
            try:
                self._fetch_lists(line, PATIENT, report)
            except BuildError as error:
                if not lines:
                    self._do_without_mirror(suite, kind, error, report)
                    return
                if line not in before:
                    report.note(f"warning: skipping {suite}: {explain_failure(error)}")
                    continue
                report.note(f"using the cached package list of {suite}: {explain_failure(error)}")
            lines.append(line)
        _write_if_changed(self.sources, "".join(f"{line}\n" for line in lines))

    def _do_without_mirror(self, suite: str, kind: str, error: BuildError, report: Report) -> None:
        reason = f"cannot download {suite} from the mirror: {explain_failure(error)}"
        if self.sources.exists() and any(self.lists.glob(f"*_{suite}_*Release")):
            report.note(f"{reason}; using the cached packages")
            return
        if archive := find_archive(read_series().tested[0].snapshot):
            self._logins += archive.login
            line = self._render_line(archive, suite, kind)
            try:
                _attempt(lambda how: self._fetch_lists(line, how, report), choose_archive_options())
            except BuildError as other:
                report.note(f"cannot download {suite} from the archive: {explain_failure(other)}")
            else:
                report.note(f"{reason}; using the archive")
                self.sources.write_text(f"{line}\n")
                return
        raise BuildError(
            f"cannot download {suite} from the mirror {self._mirror.uri}:\n{error}",
            hint=_find_remedy(error),
        ) from error

    def _show(self, *words: str) -> list[Package]:
        stanzas = map(parse_stanza, self._run("apt-cache", "show", *words).split("\n\n"))
        return [
            Package(fields["package"], fields["version"], int(fields["size"]), fields["sha256"])
            for fields in stanzas
            if "package" in fields
        ]

    def search(self, prefix: str) -> list[Package]:
        """Return all versions of the packages whose names begin with `prefix`."""
        lines = self._run("apt-cache", "pkgnames", prefix).splitlines()
        names = [line for line in lines if line.startswith(prefix)]  # not apt's warnings
        return self._show(*names) if names else []

    def newest(self, name: str) -> Package:
        """Return the newest version of the package `name`."""
        return self._show("--no-all-versions", name)[0]

    def describe(self, name: str) -> str:
        """Return the control fields of the newest version of the package `name`."""
        return self._run("apt-cache", "show", "--no-all-versions", name)

    def download(self, package: Package, directory: Path) -> Path:
        """Return the file of `package` in `directory`; download the file if missing."""
        return self._download([package], directory)[0]

    def download_newest(self, names: Sequence[str], directory: Path) -> list[Path]:
        """Return the files of the newest versions of `names`, as `download` does for one."""
        packages = self._show("--no-all-versions", *names)
        if unknown := {*names} - {package.name for package in packages}:
            raise BuildError(f"the mirror has no package {min(unknown)}")
        return self._download(packages, directory)

    def _download(self, packages: Sequence[Package], directory: Path) -> list[Path]:
        files = {
            directory / f"{one.name}_{one.version.replace(':', '%3a')}.deb": one for one in packages
        }
        missing = {
            deb: one
            for deb, one in files.items()
            if not deb.exists() or sum_file(deb) != one.sha256
        }
        if missing:
            # apt resumes a partial download in the same directory.
            fetching = directory / "fetching"
            fetching.mkdir(parents=True, exist_ok=True)
            wanted = (f"{one.name}={one.version}" for one in missing.values())
            self._run("apt-get", "download", *wanted, cwd=fetching)
            for deb in missing:
                [found] = fetching.glob(f"{deb.stem}_*.deb")
                found.rename(deb)
        return [*files]

    def _resolve(self, words: Sequence[str]) -> dict[Path, str]:
        """Return the files that `apt-get install` needs for an empty system, with their SHA-256."""
        # apt does not list files that are already in its archives directory.
        empty = self._directory / "empty"
        (empty / "partial").mkdir(parents=True, exist_ok=True)
        options = f"-oDir::Cache::archives={empty}", "-oAcquire::ForceHash=SHA256", "--print-uris"
        try:
            listed = self._run("apt-get", *options, *words)
        except BuildError as error:
            raise BuildError(
                f"the packages cannot be installed: {error}",
                hint="check the names of the packages, and that this suite of Debian has them",
            ) from error
        return {self.archives / name: sha256 for name, sha256 in _parse_uris(listed)}

    def download_closure(self, names: Sequence[str], report: Report) -> list[Path]:
        """Return the verified packages of a minimal system with apt and `names`.

        A minimal system has the Essential packages and those of priority "required".
        """
        for name in names:
            if name.endswith("-"):  # apt would read it as a request to remove a package
                raise BuildError(f"{name!r} is not the name of a package")
        base = "?or(?essential,?priority(required))"
        words = ["--yes", "--download-only", "install", base, "apt", *names]
        files = self._resolve(words)
        # apt itself accepts any file of the right size that it finds in `archives`.
        missing = [deb for deb in files if not deb.exists() or sum_file(deb) != files[deb]]
        for deb in missing:
            deb.unlink(missing_ok=True)

        def hear(line: str) -> None:
            if started := re.match(r"Get:(\d+) ", line):
                report.progress(min(int(started[1]), len(missing)), len(missing))

        if missing:
            self._run("apt-get", *words, hear=hear)
        return sorted(files)

    def render_sources(self) -> str:
        """Return the sources.list for a new root image, without logins and paths of the host."""
        return render_for_root(self.sources.read_text())

    def read_keys(self) -> dict[str, bytes]:
        """Return the key files that the sources refer to, by name, except for Debian's keys."""
        keys = {}
        for source in parse_list(self.sources.read_text()):
            paths = [Path(one) for one in dict(source.options).get("signed-by", "").split(",")]
            if not any(path.name.startswith("debian-archive-") for path in paths):
                for path in filter(Path.is_absolute, paths):
                    suffix = ".asc" if path.suffix == ".asc" else ".gpg"
                    keys[f"mirror-{sum_file(path)[:8]}{suffix}"] = path.read_bytes()
        return keys

    def remove_outdated(self) -> None:
        """Remove the packages from `archives` that are no longer in any package list."""
        self._run("apt-get", "autoclean")

    def download_source(self, name: str, version: str, directory: Path) -> None:
        """Put the files of a source package into `directory`, after an update of `deb-src`."""
        words = "--download-only", "--only-source", f"{name}={version}"
        self._run("apt-get", "source", *words, cwd=directory)

    def download_newest_source(self, name: str, directory: Path) -> list[Path]:
        """Return the verified files of the newest source package `name`, kept in `directory`."""
        words = "source", "--download-only", "--only-source", name
        # apt does not list files that are already in its working directory.
        with tempfile.TemporaryDirectory() as empty:
            options = "--print-uris", "-oAcquire::ForceHash=SHA256"
            try:
                listed = self._run("apt-get", *options, *words, cwd=Path(empty))
            except BuildError as error:
                raise BuildError(
                    f"cannot download the source package {name}: {explain_failure(error)}",
                    hint="set SSI_MIRROR to a mirror that has Debian's source packages",
                ) from error
        files = {directory / file: sha256 for file, sha256 in _parse_uris(listed)}
        directory.mkdir(parents=True, exist_ok=True)
        missing = [path for path in files if not path.exists() or sum_file(path) != files[path]]
        for path in missing:
            path.unlink(missing_ok=True)
        if missing:
            self._run("apt-get", *words, cwd=directory)
        return sorted(files)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The pytest plugin: the fixture `ssi_cluster`, the mark `ssi`, the options, and reports."""

from __future__ import annotations

import contextlib
import re
import shutil
import sys
import zlib
from collections.abc import Generator, Iterator
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

from ssi.testing.cluster import Cluster
from ssi.testing.marks import find_file, read_options
from ssi.testing.replayplugin import Replays, add_options
from ssi.testing.spare import Spare, may_boot_twice

if TYPE_CHECKING:
    from ssi.testing.timeline import Timeline

KEPT, SAVED = "ssi: kept", "ssi: artifacts"
"""The titles of a report's sections, which also reach the main process of xdist."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("ssi").addoption(
        "--ssi-keep", action="store_true", help="leave the cluster of a failed test running"
    )
    parser.getgroup("ssi").addoption(
        "--ssi-artifacts",
        metavar="DIR",
        type=Path,
        help="save the logs, the packets and a timeline of each failed test in this directory",
    )
    parser.getgroup("ssi").addoption(
        "--ssi-no-spare",
        action="store_true",
        help="do not boot the next test's standalone nodes while the current test runs",
    )
    add_options(parser.getgroup("ssi"))


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ssi(nodes, ...): the arguments of the test's ssi_cluster")
    spares = config.stash[_SPARES] = _Spares(is_wanted=not config.getoption("ssi_no_spare"))
    config.pluginmanager.register(spares)
    reporter = _Reporter(spares, _make_artifacts_dir(config), keeps=config.getoption("ssi_keep"))
    config.pluginmanager.register(reporter)
    config.pluginmanager.register(Replays(config, reporter.muted))
    Cluster.on_failure.append(reporter.note_failure)
    config.add_cleanup(lambda: Cluster.on_failure.remove(reporter.note_failure))
    patches = pytest.MonkeyPatch()
    config.add_cleanup(patches.undo)
    patches.setattr(Cluster, "on_slow_step", partial(_show_step, config))
    patches.setattr(Cluster, "_find_file", lambda: reporter.item and find_file(reporter.item))
    patches.setattr(Cluster, "_captures", bool(config.getoption("ssi_artifacts")))


def _make_artifacts_dir(config: pytest.Config) -> Path | None:
    if not (given := config.getoption("ssi_artifacts")):
        return None
    directory: Path = config.invocation_params.dir / given
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise pytest.UsageError(f"--ssi-artifacts: {directory}: {error.strerror}") from None
    return directory


def _show_step(config: pytest.Config, text: str) -> None:
    """Write to standard error, bypassing pytest's capture; xdist's workers have no other output."""
    capture = config.pluginmanager.getplugin("capturemanager")
    with capture.global_and_fixture_disabled() if capture else contextlib.nullcontext():
        sys.stderr.write(f"\nssi: {text} ")
        sys.stderr.flush()


@pytest.fixture
def ssi_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster for one test, configured by the test's `ssi` mark and the nearest ssi.toml."""
    __tracebackhide__ = True
    spares, options = request.config.stash[_SPARES], read_options(request.node)
    with contextlib.ExitStack() as stack:
        spare = spares.take(options)
        cluster = stack.push(spare) if spare else stack.enter_context(Cluster(**options))
        if may_boot_twice(cluster):
            spares.boot(options)
        yield cluster


class _Spares:
    """Keeps at most one spare cluster, and only for the very next test."""

    def __init__(self, *, is_wanted: bool) -> None:
        self._is_wanted = is_wanted
        self._next: pytest.Item | None = None
        self.spare: Spare | None = None

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, nextitem: pytest.Item | None) -> None:
        self._next = nextitem if "ssi_cluster" in getattr(nextitem, "fixturenames", ()) else None

    def pytest_sessionfinish(self) -> None:
        self.take()

    def boot(self, options: dict[str, Any]) -> None:
        """Start a spare cluster if the next test has these options too."""
        with contextlib.suppress(TypeError):  # a wrong mark fails its own test
            if self._is_wanted and self._next and read_options(self._next) == options:
                self.spare = Spare(options)

    def take(self, options: dict[str, Any] | None = None) -> Cluster | None:
        """Return the spare cluster if it fits; else discard it."""
        spare, self.spare = self.spare, None
        return spare.take(options) if spare else None


_SPARES = pytest.StashKey[_Spares]()


class _Reporter:
    """Adds the logs of all clusters to a failed test's report.

    A fixture's cluster is still running at that time. Other clusters are noted before they stop.
    """

    def __init__(self, spares: _Spares, artifacts: Path | None, *, keeps: bool) -> None:
        self.item: pytest.Item | None = None
        """The test that is running."""
        self._spares = spares
        self._artifacts = artifacts
        self._saved: dict[Path, Timeline] = {}
        self._used: set[Path] = set()
        self._keeps = keeps
        self._is_muted = False
        self._sections: list[tuple[str, str]] = []
        self._kept: list[str] = []

    @contextlib.contextmanager
    def muted(self) -> Iterator[None]:
        """Ignore the failures during the block."""
        self._is_muted = True
        try:
            yield
        finally:
            self._is_muted = False

    def note_failure(self, cluster: Cluster) -> None:
        if self._is_muted or (self._spares.spare and cluster is self._spares.spare.cluster):
            return
        number, report = cluster.number, cluster.report()
        self._sections += [(f"ssi {number}: {name}", text) for name, text in report.items()]
        if self._artifacts and self.item:
            self._save(cluster, report, self._artifacts, self.item.nodeid)
        if self._keeps:
            cluster.keep()
            self._sections.append(
                (
                    KEPT,
                    (
                        f"cluster {number} is kept: open a shell in it with `ssi exec -c {number} "
                        f"-it 1 bash`, and remove it with `ssi stop {number}; ssi clean --kept "
                        f"{number}`"
                    ),
                )
            )

    def _save(self, cluster: Cluster, report: dict[str, str], top: Path, test: str) -> None:
        from ssi.testing.artifacts import save_artifacts  # noqa: PLC0415 - rarely needed

        name = re.sub(r"[^\w.-]+", "-", test, flags=re.ASCII).strip("-.")[-150:]
        name += (
            f"-{zlib.crc32(test.encode(errors='replace')):08x}"  # names may differ only in symbols
        )
        target = top / name
        while target in self._used:  # the test has several clusters
            target = target.with_name(f"{target.name}+")
        self._used.add(target)
        try:
            shutil.rmtree(target, ignore_errors=True)  # from an earlier run
            self._saved[target] = save_artifacts(cluster, test, report, target)
        except OSError as error:
            self._sections.append((SAVED, f"the artifacts cannot be saved: {error}"))

    def _finish_artifacts(self, report: pytest.TestReport) -> None:
        """Add the pages; a test that has expected its cluster's error needs no artifacts."""
        while self._saved:
            from ssi.testing.artifacts import write_page  # noqa: PLC0415 - rarely needed

            target, timeline = self._saved.popitem()
            if not report.failed:
                shutil.rmtree(target, ignore_errors=True)
                continue
            try:
                write_page(timeline, report.longreprtext, target)
                self._sections.append((SAVED, f"the artifacts are in {target}"))
            except OSError as error:
                self._sections.append((SAVED, f"the artifacts cannot be saved: {error}"))

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> None:
        self.item = item

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        report = (yield).get_result()
        if report.failed:
            for cluster in Cluster.running:
                self.note_failure(cluster)
        self._finish_artifacts(report)
        report.sections += [one for one in self._sections if report.failed or one[0] == KEPT]
        self._sections.clear()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        notes = (text for name, text in report.sections if name in {KEPT, SAVED})
        self._kept += [f"{report.nodeid}: {text}" for text in notes]

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for line in self._kept:
            terminalreporter.write_line(line)

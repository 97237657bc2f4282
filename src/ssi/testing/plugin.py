# SPDX-License-Identifier: GPL-2.0-or-later
"""pytest's plugin: the fixture `ssi_cluster`, the mark `ssi`, `--ssi-keep`, and reports."""

from __future__ import annotations

import inspect
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from ssi.testing.cluster import Cluster

KEPT = "ssi: kept"
"""The title of a report's section, which also reaches the main process of xdist."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.getgroup("ssi").addoption(
        "--ssi-keep", action="store_true", help="leave the cluster of a failed test running"
    )


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "ssi(nodes, ...): the arguments of the test's ssi_cluster")
    reporter = _Reporter(keeps=config.getoption("ssi_keep"))
    config.pluginmanager.register(reporter)
    Cluster.on_failure.append(reporter.note_failure)
    config.add_cleanup(lambda: Cluster.on_failure.remove(reporter.note_failure))


@pytest.fixture
def ssi_cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A new cluster for one test, as its mark `ssi` and the nearest ssi.toml describe it."""
    top = request.config.rootpath
    files = (above / "ssi.toml" for above in request.path.parents if above.is_relative_to(top))
    options: dict[str, Any] = {"file": next((file for file in files if file.exists()), None)}
    for mark in reversed([*request.node.iter_markers("ssi")]):  # the nearest mark wins
        options |= inspect.signature(Cluster).bind(*mark.args, **mark.kwargs).arguments
    with Cluster(**options) as cluster:
        yield cluster


class _Reporter:
    """Covers all clusters: those of fixtures still run at the report, and others have ended."""

    def __init__(self, *, keeps: bool) -> None:
        self._keeps = keeps
        self._sections: list[tuple[str, str]] = []
        self._kept: list[str] = []

    def note_failure(self, cluster: Cluster) -> None:
        number = cluster.number
        self._sections += [
            (f"ssi {number}: {name}", text) for name, text in cluster.report().items()
        ]
        if self._keeps:
            cluster.keep()
            self._sections.append(
                (
                    KEPT,
                    (
                        f"cluster {number} is kept: `ssi exec -c {number} -it 1 bash` enters it, "
                        f"and `ssi stop {number}; ssi clean --kept {number}` removes it"
                    ),
                )
            )

    @pytest.hookimpl(hookwrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, Any, None]:
        report = (yield).get_result()
        if report.failed:
            for cluster in Cluster.running:
                self.note_failure(cluster)
        report.sections += [one for one in self._sections if report.failed or one[0] == KEPT]
        self._sections.clear()

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._kept += [f"{report.nodeid}: {text}" for name, text in report.sections if name == KEPT]

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        for line in self._kept:
            terminalreporter.write_line(line)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The part of the pytest plugin for replays: repeats, verifies, searches, shrinks and stops."""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import math
import os
import re
import shlex
import tempfile
from collections.abc import Callable, Generator
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Any

import pytest
from _pytest.runner import runtestprotocol

from ssi.common.errors import UsageError
from ssi.testing.cluster import Cluster
from ssi.testing.marks import read_options
from ssi.testing.runs import Plan, Run, choose_seed, read_faults, read_seed
from ssi.testing.shrinking import shrink
from ssi.testing.timing import list_variables
from ssi.testing.traces import explain_difference

SEED = "_ssi_seed"
ORIGINS = "ssi/origins"
"""The key in pytest's cache for the origins of the latest failures, by test and seed."""
MOST_ORIGINS = 1000


def _parse_count(text: str) -> int:
    if not re.fullmatch("[1-9][0-9]{0,5}", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a number from 1 to 999999")
    return int(text)


def _parse_seconds(text: str) -> float:
    with contextlib.suppress(ValueError):
        if 0 <= float(text) < math.inf:
            return float(text)
    raise argparse.ArgumentTypeError(f"{text!r} is not a number of seconds")


def add_options(group: pytest.OptionGroup) -> None:
    """Add the options for replays."""
    group.addoption(
        "--ssi-replay",
        action="store_true",
        help="run each ssi_cluster as a replay, unless its mark has replay=False",
    )
    group.addoption(
        "--ssi-verify",
        action="store_true",
        help="run each replay twice, and fail with the first event that differs",
    )
    group.addoption(
        "--ssi-seeds",
        metavar="N",
        type=_parse_count,
        help="run each replay with N seeds, from SSI_SEED or 1 upwards",
    )
    group.addoption(
        "--ssi-shrink",
        action="store_true",
        help="find the random faults without which a failed replay passes",
    )
    group.addoption(
        "--ssi-stop-at",
        metavar="SECONDS",
        type=_parse_seconds,
        help="stop each replay at this virtual time, and keep its cluster",
    )


@dataclasses.dataclass
class _Result:
    """One run of a test."""

    reports: list[pytest.TestReport]
    runs: list[Run]

    @property
    def failure(self) -> pytest.TestReport | None:
        return next((report for report in self.reports if report.failed), None)

    def classify(self) -> object:
        """Return a value that is equal for failures with the same exception at the same line."""
        if crash := self.failure and getattr(self.failure.longrepr, "reprcrash", None):
            return crash.path, crash.lineno, re.split("[: ]", crash.message)[0]
        return bool(self.failure)


def _find_seed(item: pytest.Item) -> int | None:
    """Return the seed that --ssi-seeds has given a test."""
    return item.callspec.params.get(SEED) if hasattr(item, "callspec") else None


def _name_test(item: pytest.Item) -> str:
    """Return the argument that selects a test, without the parameter of --ssi-seeds."""
    path = os.path.relpath(item.path, item.config.invocation_params.dir)
    name = f"{path}::{item.nodeid.partition('::')[2]}"
    if _find_seed(item) is None:
        return name
    return re.sub(r"-seed\d+\]$", "]", re.sub(r"\[seed\d+\]$", "", name))


def _add_remark(report: pytest.TestReport, text: str, **more: object) -> None:
    """Give the final summary a line. Attributes of a report reach the main process of xdist."""
    vars(report).setdefault("ssi_remarks", []).append({"text": text, **more})


class Replays:
    """Gives the replays of each test their plan, and reports how to repeat a failure."""

    def __init__(
        self, config: pytest.Config, mute: Callable[[], AbstractContextManager[Any]]
    ) -> None:
        """During a block of `mute`, a failed test gets no report and is not kept."""
        self._config = config
        self._mute = mute
        self._options = config.option
        self._cache: pytest.Cache | None = getattr(config, "cache", None)
        self._plan = Plan()
        self._at_failure: list[Run] | None = None
        self._remarks: list[tuple[str, dict[str, Any]]] = []
        try:
            self._first_seed, self._faults = read_seed(), read_faults()
        except UsageError as error:
            raise pytest.UsageError(str(error)) from None
        is_repeated = self._options.ssi_verify or self._options.ssi_shrink
        if self._options.ssi_stop_at is not None and (is_repeated or self._options.ssi_seeds):
            raise pytest.UsageError("--ssi-stop-at holds one run; choose its seed with SSI_SEED")

    @pytest.fixture
    def _ssi_seed(self, request: pytest.FixtureRequest) -> int:
        return int(request.param)

    @pytest.hookimpl(trylast=True)
    def pytest_generate_tests(self, metafunc: pytest.Metafunc) -> None:
        if not self._options.ssi_seeds:
            return
        with contextlib.suppress(TypeError):  # a wrong mark fails its own test
            options = read_options(metafunc.definition)
            if options.get("replay") and options.get("seed") is None:
                first = 1 if self._first_seed is None else self._first_seed
                seeds = range(first, first + self._options.ssi_seeds)
                metafunc.fixturenames.append(SEED)
                metafunc.parametrize(SEED, seeds, indirect=True, ids="seed{}".format)

    # -- running a test --------------------------------------------------------------------------

    def _use(self, plan: Plan) -> None:
        self._plan = Cluster._plan = plan  # noqa: SLF001 - not public
        self._at_failure = None

    @pytest.hookimpl(hookwrapper=True, specname="pytest_runtest_protocol")
    def pytest_plan_test(self, item: pytest.Item) -> Generator[None, Any, None]:
        seed = _find_seed(item)
        plan = Plan(choose_seed() if seed is None else seed, faults=self._faults)
        if self._cache and self._first_seed is not None and seed is None:
            plan.origin = self._cache.get(ORIGINS, {}).get(f"{plan.seed} {_name_test(item)}", "")
        if self._options.ssi_stop_at is not None:
            plan.stop = self._options.ssi_stop_at, pytest.skip.Exception
        self._use(plan)
        yield
        Cluster._plan = None  # noqa: SLF001 - not public

    def _list_runs(self) -> list[Run]:
        return self._at_failure or [*filter(None, self._plan.runs.values())]

    def _run(self, item: pytest.Item, nextitem: pytest.Item | None, plan: Plan) -> _Result:
        self._use(dataclasses.replace(plan, runs={}))
        item._report_sections.clear()  # noqa: SLF001 - the captured output of an earlier run
        return _Result(runtestprotocol(item, log=False, nextitem=nextitem), self._list_runs())

    def pytest_runtest_protocol(self, item: pytest.Item, nextitem: pytest.Item | None) -> object:
        if not (self._options.ssi_verify or self._options.ssi_shrink):
            return None
        item.ihook.pytest_runtest_logstart(nodeid=item.nodeid, location=item.location)
        plan = self._plan

        def try_again(**changes: Any) -> _Result:  # noqa: ANN401
            with self._mute():
                return self._run(item, nextitem, dataclasses.replace(plan, **changes))

        with tempfile.TemporaryDirectory(prefix="ssi-traces-") as directory:
            traces = Path(directory) if self._options.ssi_verify else None
            result = self._run(item, nextitem, dataclasses.replace(plan, traces=traces))
            is_repeatable = bool(result.runs)
            if result.runs and traces:
                is_repeatable = self._verify(item, result, try_again(traces=traces))
        if is_repeatable and result.failure and self._options.ssi_shrink:
            self._shrink(item, result, try_again)
        for report in result.reports:
            item.ihook.pytest_runtest_logreport(report=report)
        item.ihook.pytest_runtest_logfinish(nodeid=item.nodeid, location=item.location)
        return True

    def _verify(self, item: pytest.Item, first: _Result, second: _Result) -> bool:
        """Return whether two runs are the same; if not, fail the first one."""
        difference = explain_difference(first.runs, second.runs)
        if not difference and first.classify() != second.classify():
            difference = "the clusters have done the same in both runs, but the results differ"
        report = first.failure or first.reports[-2]  # the last one is of the teardown
        if not difference:
            _add_remark(report, f"two runs have had {'; '.join(map(str, first.runs))}")
            return True
        text = f"the test cannot be replayed: {difference}"
        if report.failed:
            report.sections.append(("ssi: verification", text))
        else:
            report.outcome, report.longrepr = "failed", text
            vars(report).pop("wasxfail", None)
        command = self._render_command(item, first.runs, self._faults)
        vars(report).pop("ssi_remarks", None)
        _add_remark(report, f"two runs have differed: {command} --ssi-verify")
        return False

    def _shrink(self, item: pytest.Item, first: _Result, run: Callable[..., _Result]) -> None:
        faults = {number: text for one in first.runs for number, text in one.faults.items()}
        needed = shrink(
            frozenset(faults), lambda some: run(faults=some).classify() == first.classify()
        )
        listed = "".join(f"\n    {number}: {faults[number]}" for number in sorted(needed))
        command = self._render_command(item, first.runs, needed)
        assert first.failure
        text = f"it fails with {len(needed)} of {len(faults)} random faults: {command}{listed}"
        _add_remark(first.failure, text)

    # -- reports ---------------------------------------------------------------------------------

    def _choose_run(self, runs: list[Run]) -> Run:
        """Return the first run, with the seed for SSI_SEED. A cluster may have its own seed."""
        seed = self._plan.seed if any(run.seed == self._plan.seed for run in runs) else None
        return runs[0] if seed is None else dataclasses.replace(runs[0], seed=seed)

    def _render_command(
        self, item: pytest.Item, runs: list[Run], faults: frozenset[int] | None
    ) -> str:
        words = "pytest", *["--ssi-replay"][: self._options.ssi_replay], _name_test(item)
        return f"{' '.join(list_variables(self._choose_run(runs), faults))} {shlex.join(words)}"

    @pytest.hookimpl(hookwrapper=True)
    def pytest_runtest_makereport(self, item: pytest.Item) -> Generator[None, Any, None]:
        report = (yield).get_result()
        if report.failed and self._plan.runs and not self._at_failure:
            for cluster in Cluster.running:
                cluster._conclude()  # noqa: SLF001 - not public
            self._at_failure = self._list_runs()
            command = self._render_command(item, self._at_failure, self._plan.faults)
            run = self._choose_run(self._at_failure)
            key = f"{run.seed} {_name_test(item)}"
            _add_remark(report, f"repeat it with {command}", failure=(key, run.seed, run.origin))
        if report.when == "teardown" and (runs := self._list_runs()):
            if self._plan.stop:
                early = f"the test has ended at {runs[0].seconds:.6f} s, before --ssi-stop-at"
                _add_remark(report, self._plan.held or early)
            _add_remark(report, "")

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._remarks += [(report.nodeid, one) for one in getattr(report, "ssi_remarks", ())]

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if hasattr(self._config, "workerinput"):
            return
        write, options = terminalreporter.write_line, self._options
        failures = [one["failure"] for _, one in self._remarks if "failure" in one]
        for test, remark in self._remarks:
            if remark["text"]:
                write(f"{test}: {remark['text']}")
        is_asked = options.ssi_verify or options.ssi_seeds or options.ssi_shrink
        if not self._remarks and (is_asked or options.ssi_stop_at is not None):
            write("ssi: no test has run as a replay; mark it with replay=True, or add --ssi-replay")
        elif options.ssi_seeds:
            seeds = ", ".join(map(str, sorted({seed for _, seed, _ in failures})))
            write(f"ssi: failing seeds among {options.ssi_seeds}: {seeds or 'none'}")
        if self._cache and failures:
            origins = self._cache.get(ORIGINS, {}) | {key: origin for key, _, origin in failures}
            self._cache.set(ORIGINS, dict([*origins.items()][-MOST_ORIGINS:]))

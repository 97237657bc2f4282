# SPDX-License-Identifier: GPL-2.0-or-later
"""Clusters for the tests: gentle tests share one of three nodes, other tests start their own."""

from __future__ import annotations

import collections
import contextlib
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest

from ssi.host.build.artifacts import find_artifacts
from ssi.host.build.options import Report
from ssi.host.build.plan import ensure
from ssi.host.build.virtiofsd import VIRTIOFSD
from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import (
    DRIVER,
    SAVED_LOGS,
    SLOWNESS,
    Cluster,
    Images,
    Ssi,
    make_home,
    save_logs,
    share_images,
    started,
)
from support.debugkernel import IS_DEBUG_KERNEL, make_debug_kernel
from support.person import Person, normal_user
from support.pool import Pool, uses_pool

LOOK_S = 20
BLOCKED = "dmesg -c >/dev/null; echo w >/proc/sysrq-trigger; dmesg"

HAS_FAILED = pytest.StashKey[bool]()
POOLED = pytest.StashKey[set[Path]]()


def extend_time_limit(item: pytest.Item) -> None:
    """Give a test on slow nodes more time, by the same factor as each of its commands."""
    mark = item.get_closest_marker("timeout")
    limit_s = mark.args[0] if mark else float(item.config.getini("timeout"))
    item.add_marker(pytest.mark.timeout(limit_s * SLOWNESS), append=False)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config, items) -> Generator[None]:
    """The files on the pool's cluster come last, so that each worker boots that cluster once."""
    yield
    files = collections.defaultdict(list)
    for item in items:
        if item.path.parent == Path(__file__).parent:
            files[item.path].append(item)
            if SLOWNESS > 1 and config.getoption("timeout") is None:
                extend_time_limit(item)
    config.stash[POOLED] = {path for path, tests in files.items() if uses_pool(tests)}
    items.sort(key=lambda item: item.path in config.stash[POOLED])


@pytest.hookimpl(wrapper=True, trylast=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None]:
    """After a failure all fixtures end: the next test gets new clusters, consoles and user."""
    has_failed = True
    try:
        yield
        has_failed = item.stash.get(HAS_FAILED, False)
    finally:
        if has_failed:
            item.session._setupstate.teardown_exact(None)  # pytest has no public way


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, object]:
    """Keep the logs of all clusters when a test fails, and say where."""
    report = yield
    if report.failed:
        # A file's set-up gets one more chance. Then pytest repeats its error without a wait.
        module = item.getparent(pytest.Module)
        is_repeated = report.when == "setup" and module.stash.get(HAS_FAILED, False)
        module.stash[HAS_FAILED] = report.when == "setup"
        item.stash[HAS_FAILED] = not is_repeated
    person = getattr(item, "funcargs", {}).get("person")
    if not isinstance(person, Person):
        return report
    saved_logs = [*person.home.glob(SAVED_LOGS), *person.home.glob(f"*/{SAVED_LOGS}")]
    if report.failed:
        kept = TOP / "build/test-logs" / f"{item.name}-{report.when}"
        for logs in (*person.home.glob("state/ssi/*/log"), *person.home.glob("*/state/ssi/*/log")):
            shutil.copytree(logs, kept / logs.parent.name, dirs_exist_ok=True)
        for saved in saved_logs:
            shutil.copytree(saved, kept, dirs_exist_ok=True)
        if (failed := person.home / "state/ssi/failed-boot").exists():
            shutil.copytree(failed, kept / "failed-boot", dirs_exist_ok=True)
        # A test that has timed out is interrupted again and again.
        with contextlib.suppress(pytest.fail.Exception):
            keep_blocked(item, kept)
        kept.mkdir(parents=True, exist_ok=True)
        (kept / "failure").write_text(report.longreprtext)
        report.sections.append(("logs", f"kept in {kept}"))
    for saved in saved_logs:  # a test that has passed may have expected the exception
        shutil.rmtree(saved)
    return report


def keep_blocked(item: pytest.Item, kept: Path) -> None:
    """Save the tasks that wait in each node's kernel, and where they wait, to diagnose a hang."""
    ssi = getattr(item, "funcargs", {}).get("ssi")
    kept.mkdir(parents=True, exist_ok=True)
    if not isinstance(ssi, Ssi):
        return
    for cluster in ssi.running:
        for node in range(1, cluster.count + 1):
            words = ["-c", str(cluster.number), "--ramdisk", str(node), "--", "sh", "-c"]
            with contextlib.suppress(subprocess.TimeoutExpired):
                said = ssi.try_("exec", *words, BLOCKED, timeout_s=LOOK_S)
                (kept / f"blocked-{cluster.number}-{node}").write_text(said.out + said.err)


@pytest.fixture(scope="session")
def person() -> Iterator[Person]:
    """A normal user; at the end no process of that user may be left."""
    # Not pytest's own directory: that is closed to other users, and too deep for a socket's path.
    with tempfile.TemporaryDirectory(prefix="ssi-", ignore_cleanup_errors=True) as directory:
        Path(directory).chmod(0o755)
        with normal_user(Path(directory) / "home") as person:
            Cluster.on_failure.append(save_logs)
            yield person
            Cluster.on_failure.remove(save_logs)
            left = person.wait_alone()
            assert not left, f"left behind: {left}"


@pytest.fixture(autouse=True)
def settled(person: Person) -> Iterator[None]:
    """No test leaves a command running."""
    yield
    person.settle()


@pytest.fixture(scope="session")
def images(person: Person) -> Images:
    """The images that `ssi build all` made, where the person can read them."""
    built = find_artifacts(DRIVER)
    kernel = make_debug_kernel(DRIVER, Report()) if IS_DEBUG_KERNEL else built.kernel
    assert kernel, f"no kernel: run `ssi build all --driver {DRIVER.name}`"
    assert built.ramdisk, "no ramdisk: run `ssi build all`"
    assert built.root, "no root: run `ssi build all`"
    return share_images(Images(kernel, built.ramdisk, built.root), person.home.parent / "images")


@pytest.fixture(scope="session")
def ssi(person: Person, images: Images) -> Ssi:
    """The command `ssi`, as the person runs it."""
    return Ssi(person, images)


@pytest.fixture(scope="module")
def builder(person: Person, request: pytest.FixtureRequest) -> Iterator[Ssi]:
    """`ssi` in a new home that has all images, the kernel's symbols and virtiofsd."""
    ensure(VIRTIOFSD, Report())
    home = person.home / request.path.stem.removeprefix("test_")
    make_home(builder := Person(home, person.top, person.uid))
    files = DRIVER.build.file, "ramdisk/trixie/ramdisk.zst", "root/trixie/root.img"
    yield Ssi(builder, Images(*(home / "cache/ssi/images" / file for file in files)))
    builder.settle()
    shutil.rmtree(home)


@pytest.fixture(scope="module")
def stranger(builder, tmp_path_factory):
    """A user who has installed pytest and the wheel in an environment outside the checkout."""
    packages, home = tmp_path_factory.mktemp("packages"), builder.person.home
    for argv in (
        [
            "env",
            f"PYTHONPATH={TOP}/src:{TOP}",
            sys.executable,
            "-P",
            TOP / "tools/package.py",
            packages,
            "--no-symbols",
        ],
        ["/usr/bin/python3", "-m", "venv", "--without-pip", home / "venv"],
    ):
        subprocess.run(argv, check=True)
    pip = sys.executable, "-m", "pip", "--python", home / "venv/bin/python", "-q", "install"
    subprocess.run([*pip, *packages.glob("*.whl"), "pytest", "pytest-xdist"], check=True)
    person = Person(home, home / "venv", builder.person.uid)
    yield Ssi(person, builder.images)
    person.settle()


@pytest.fixture
def nothing_is_left(stranger):
    yield
    home = stranger.person.home
    wait_until(lambda: not list(home.glob("state/ssi/1*")), "the clusters are deleted")
    assert not [one for one in stranger.person.processes().values() if f"{home}/cache" in one]


@pytest.fixture
def own_state(tmp_path, monkeypatch):
    """Keep the clusters out of the user's own directory."""
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for name in "SSI_SEED", "SSI_FAULTS", "SSI_ORIGIN":
        monkeypatch.delenv(name, raising=False)


@pytest.fixture(autouse=True)
def calm(ssi: Ssi) -> Iterator[None]:
    """No daemon meets an error that only its log tells of."""
    yield
    logged = [text for cluster in ssi.running for text in cluster.tracebacks.read()]
    assert not logged, "\n".join(logged)


@pytest.fixture(scope="session")
def pool(ssi: Ssi) -> Iterator[Pool]:
    with contextlib.closing(Pool(ssi)) as pool:
        yield pool


@pytest.fixture(scope="module")
def shared(ssi: Ssi, pool: Pool, request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """A cluster of nodes 1 to 3 for a file: the pool's, or a new one (support/pool.py)."""
    if request.path in request.config.stash[POOLED]:
        yield pool.take()
    else:
        with started(ssi, 3, *request.module.OWN_CLUSTER) as cluster:
            yield cluster


@pytest.fixture
def trio(shared: Cluster) -> Cluster:
    """The shared cluster with nodes 1 to 3 up. A test may crash nodes; it leaves no files."""
    shared.reset(1, 2, 3)
    return shared

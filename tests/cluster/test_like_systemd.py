# SPDX-License-Identifier: GPL-2.0-or-later
"""Each script of tests/programs/units prints the same under ssid as under the real systemd."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import started

PROGRAMS = TOP / "tests/programs/units"
CASES = sorted(path.stem for path in PROGRAMS.glob("*.case"))
SHORT = {"alias", "conflicts", "output"}


@pytest.fixture(scope="module")
def duo(ssi):
    with started(ssi, 2, "-m", "300") as cluster:
        yield cluster


@pytest.fixture(scope="module")
def enter(duo):
    """The words that run a command beside a systemd, which has namespaces of its own on node 2."""
    unshare = "unshare", "-pfmnui", "--kill-child", "--mount-proc"
    job = duo.node(2).spawn(*unshare, "sh", "-ec", (PROGRAMS / "oracle.sh").read_text())

    def find():
        assert job.poll() is None, job.stdout + job.stderr
        return duo.try_run(2, "pgrep", "-x", "systemd").out.strip()

    wait_until(find, "systemd runs")
    words = "nsenter", "-t", find(), "--all", "env", "PATH=/usr/sbin:/usr/bin"
    duo.node(2).wait_until(*words, "systemctl", "is-active", "basic.target")
    yield words
    job.kill()


@pytest.mark.parametrize(
    "case", [pytest.param(one, marks=[pytest.mark.short] if one in SHORT else []) for one in CASES]
)
def test_ssid_does_what_systemd_does(duo, enter, case):
    script = (PROGRAMS / "functions.sh").read_text() + (PROGRAMS / f"{case}.case").read_text()
    with ThreadPoolExecutor() as pool:
        wanted = pool.submit(duo.run, 2, *enter, "sh", "-c", script, case)
        found = pool.submit(duo.run, 2, "sh", "-c", script, case)
    assert wanted.result()
    assert "never: " not in wanted.result()
    assert found.result() == wanted.result()

# SPDX-License-Identifier: GPL-2.0-or-later
"""A stranger's tests, with pytest and the wheel in an environment outside the checkout."""

import re
import shutil
import signal
import subprocess

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.strangers import run_pytest, start_pytest

pytestmark = pytest.mark.usefixtures("nothing_is_left")

FAILING = """
import pytest
from ssi.testing import Cluster

def fail(cluster):
    cluster.node(1).spawn("sh", "-c", "expr 6 '*' 7007; exec sleep 999").wait_for_output("4")
    cluster.wait_for_services()
    cluster.node(1).run("tee", "early", input="before")
    cluster.node(1).run("logger", "-tmine", 7 * 11)
    with cluster.node(1).skewed(5):
        assert len(cluster.nodes) == 2

@pytest.mark.ssi(nodes=1)
def test_by_fixture(ssi_cluster):
    fail(ssi_cluster)

def test_by_block():
    with Cluster(nodes=1) as cluster:
        fail(cluster)
"""
PANICKING = """
import pytest

@pytest.mark.ssi(1, separate=True)
def test_panics(ssi_cluster):
    ssi_cluster.node(1).run("sh", "-c", "echo c >/proc/sysrq-trigger")
"""
CLEAN = """
import socket, pytest

@pytest.mark.ssi(1, separate=True)
@pytest.mark.parametrize("word", [*"abcd", pytest.param("e", marks=pytest.mark.skip)])
def test_clean(ssi_cluster, word):
    [node] = ssi_cluster.nodes
    node.run("mkdir", "/etc/used")
    node.spawn("nc", "-l", 7000).write(word)
    node.wait_for_port(7000)
    with socket.create_connection(("127.0.0.1", node.forward(7000))) as client:
        assert client.recv(1) == word.encode()

@pytest.mark.ssi(1, separate=False)
def test_no_warning(ssi_cluster):
    assert not ssi_cluster.is_separate
    with ssi_cluster.node(1).skewed(5):
        ssi_cluster.node(1).crash()
"""
UNCOPIED = """
import random
from ssi.testing import Cluster

FILE = "/usr/share/common-licenses/GPL-3"
FORGET = "echo 3 >/proc/sys/vm/drop_caches"

def read(node):
    node.run("sh", "-c", FORGET)
    return node.run("cat", FILE, text=False).stdout

def overwrite(node, expected, sector):
    expected[sector * 512 : (sector + 1) * 512] = data = random.randbytes(512)
    options = "bs=512", "oflag=direct", "conv=notrunc,fsync", "iflag=fullblock"
    node.run("dd", f"of={FILE}", f"seek={sector}", *options, input=data, text=False)

def test_nodes_share_their_changes_and_spare_the_image():
    with Cluster(3, separate=False) as cluster:
        a, b, c = cluster.nodes
        image = (cluster.directory / "root.img").readlink()
        before = image.stat()
        expected = bytearray(original := read(c))
        for node, sector in (a, 1), (b, 2), (a, 7), (b, 8), (a, 30):
            overwrite(node, expected, sector)
            assert read(c) == expected
        a.crash()
        a.boot()
        assert read(a) == expected
        cluster.snapshot("one")
        overwrite(b, expected.copy(), 20)
        cluster.restore("one")
        assert read(c) == expected
        roots = cluster.directory.glob("**/root.*")
        assert sum(root.lstat().st_blocks for root in roots) < before.st_blocks / 4
    assert image.stat().st_mtime_ns == before.st_mtime_ns
    with Cluster(1) as cluster:
        assert read(cluster.node(1)) == original

def test_a_mirror_has_its_own_root():
    with Cluster(2, options=["--disks=2"]) as cluster:
        assert not (cluster.directory / "root.img").is_symlink()
        cluster.node(2).run("touch", FILE)
"""
REUSED = """
import subprocess
import pytest
from ssi.testing import Cluster

def read_note(root, **options):
    with Cluster(1, options=["--root", root], **options) as cluster:
        return cluster.node(1).run("cat", "note").stdout

@pytest.fixture
def first():
    with Cluster(1) as cluster:
        cluster.node(1).run("tee", "note", input="saved")
        cluster.snapshot("one")
        cluster.node(1).run("sh", "-c", "printf last >note; sync")
        yield cluster

def test_a_root_and_its_snapshot_have_their_writes(first):
    first.command("stop", str(first.number))
    saved = first.directory / "snapshots/one/root.img"
    assert read_note(first.directory / "root.img") == "last"
    assert read_note(saved) == read_note(saved, separate=True) == "saved"

def test_an_ended_cluster_is_kept_whole(first, tmp_path):
    first.command("rm", str(first.number), "1")
    first.keep()
    try:
        for root, note in ("root.img", "last"), ("snapshots/one/root.img", "saved"):
            subprocess.run(["cp", first.directory / root, tmp_path], check=True)
            assert read_note(tmp_path / "root.img") == note
    finally:
        first.command("clean", "--kept", str(first.number))

def test_later_writes_to_a_kept_root_do_not_reach_a_test(first):
    first.keep()
    first.command("stop", number := str(first.number))
    try:
        with Cluster(1, options=["--root", first.directory / "root.img"]) as second:
            first.command("start", "--again", "-c", number)
            first.node(1).run("tee", "note", input="too late")
            first.command("stop", number)
            second.node(1).run("sh", "-c", "echo 3 >/proc/sys/vm/drop_caches")
            assert second.node(1).run("cat", "note").stdout == "last"
    finally:
        first.command("clean", "--kept", number)
"""
WAITING = """
import pytest

@pytest.mark.ssi(1)
def test_waits(ssi_cluster):
    open("waits", "w").close()
    ssi_cluster.node(1).run("sleep", 999)
"""
UNTOUCHED = """
import asyncio, concurrent.futures, ctypes, os, pathlib, re
import pytest
from ssi.testing import Cluster, SsiError

PR_GET_CHILD_SUBREAPER = 37

def describe_process():
    with pytest.raises(ChildProcessError):
        os.waitpid(-1, os.WNOHANG)
    ctypes.CDLL(None).prctl(PR_GET_CHILD_SUBREAPER, ctypes.byref(reaps := ctypes.c_int()))
    own = pathlib.Path("/proc/thread-self")
    signals = re.findall("Sig(?:Blk|Ign|Cgt).*", (own / "status").read_text())
    return reaps.value, signals, (own / "limits").read_text()

async def use(monkeypatch, directory):
    before = describe_process()
    with Cluster(1, data=0) as cluster:
        for name in "HOME", "XDG_STATE_HOME", "XDG_CACHE_HOME":
            monkeypatch.setenv(name, str(directory))
        node = cluster.node(1)
        node.run("tee", "note", input="before")
        cluster.snapshot("one")
        node.run("rm", "note")
        cluster.restore("one")
        assert node.is_up
        assert describe_process() == before
        cluster.command("rm", "1")
        node.copy_out("note", directory)
        with pytest.raises(SsiError, match="none.*No such file"):
            node.copy_out("none", directory)
    assert describe_process() == before

def test_in_a_thread_below_a_loop(monkeypatch, tmp_path, capfd):
    with concurrent.futures.ThreadPoolExecutor() as pool:
        pool.submit(asyncio.run, use(monkeypatch, tmp_path)).result()
    assert [path.read_text() for path in tmp_path.iterdir()] == ["before"]
    assert capfd.readouterr() == ("", "")
"""


@pytest.mark.parametrize("page", ["docs/guide/testing.md", "README.md"])
def test_the_first_example_of_a_page(stranger, page):
    example = re.search("```python\n(.*?)```", (TOP / page).read_text(), re.S)
    said = run_pytest(stranger, example[1])
    assert "= 1 passed" in said, said


def test_the_library_leaves_the_tests_process_as_it_was(stranger):
    said = run_pytest(stranger, UNTOUCHED, "-Werror", "--basetemp=temporary")
    assert "= 1 passed" in said, said


def test_no_test_of_a_single_image_copies_the_root(stranger):
    said = run_pytest(stranger, UNCOPIED)
    assert "= 2 passed" in said, said


def test_a_tests_root_is_an_image_for_other_clusters(stranger):
    said = run_pytest(stranger, REUSED, "--basetemp=temporary")
    assert "= 3 passed" in said, said


def test_failures_under_xdist_report_faults_jobs_and_logs(stranger):
    said = run_pytest(stranger, FAILING, "-n2")
    for part in (
        r"\dZ skew 1 \+5",
        r"\dZ end of skew",
        r"\(running\)\s+42042",
        r"user.notice mine: 77",
    ):
        assert len(re.findall(part, said)) == 2, said
    assert "FaultWarning: the nodes form a single system image" in said
    assert "corosync" not in said


def test_a_lost_node_brings_ssis_own_logs(stranger):
    said = run_pytest(stranger, PANICKING)
    assert re.search(r"ssi's own logs -+\nnode1\n.*Z node1 ", said), said


@pytest.mark.parametrize("workers", [0, 2])
def test_each_test_has_clean_machines_and_its_own_ports(stranger, workers):
    said = run_pytest(stranger, CLEAN, f"-n{workers}", "-Werror")
    assert "= 5 passed, 1 skipped" in said, said


def test_a_kept_cluster_outlives_pytest_with_its_jobs(stranger):
    said = run_pytest(stranger, FAILING, "--ssi-keep", "-kfixture")
    [number] = re.findall(r"test_by_fixture: cluster (\d+) is kept", said)
    assert "sleep 999" in stranger("ps")
    stranger("exec", "1", "sh", "-c", "echo ' and after' >>early")
    stranger("stop", number)
    stranger("start", "1", "--new", "-r", f"state/ssi/{number}/root.img")
    assert stranger("exec", "1", "cat", "early") == "before and after\n"
    stranger("stop")
    assert "is intact" in stranger("root", "check", "-c", number)
    stranger("clean", "--kept")


@pytest.mark.parametrize(
    ("number", "sign"),
    [
        (signal.SIGINT, "state/ssi/*/run"),
        (signal.SIGINT, "waits"),
        (signal.SIGKILL, "state/ssi/*/root.img*"),
        (signal.SIGKILL, "state/ssi/*/run"),
        (signal.SIGKILL, "waits"),
    ],
)
def test_an_interrupted_pytest_leaves_nothing(stranger, number, sign):
    home = stranger.person.home
    (home / "waits").unlink(missing_ok=True)
    (home / "test_waits.py").write_text(WAITING)
    running = start_pytest(stranger, "test_waits.py")
    wait_until(lambda: list(home.glob(sign)), timeout=200)
    running.send_signal(number)
    running.communicate()
    assert number == signal.SIGKILL or stranger.json("ls", "--all") == []


def test_a_projects_root_is_prepared_once_and_then_kept(stranger):
    (project := stranger.person.home / "project").mkdir()
    (project / "ssi.toml").write_text('nodes = 1\nsetup = "setup"\nvolumes = [".:/src:ro"]\n')
    start = "start", "-f", "project/ssi.toml"
    (project / "setup").write_text("ls /missing\n")
    assert "/missing" in stranger.try_(*start).err
    (project / "setup").write_text("ls /src >/root/seen\n")
    assert "preparing" in stranger.try_(*start).err
    stranger("rm", "1")
    assert not re.search("preparing|updated ssi's programs", stranger.try_(*start, "--fresh").err)
    stranger("rm", "1")
    (project / "setup").write_text("true\n")
    assert "use `--fresh` to replace" in stranger.try_(*start).err
    assert stranger("exec", "1", "cat", "seen") == "setup\nssi.toml\n"
    stranger("rm", "1")
    stranger("clean", "--kept")


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("name", "count"), [("redis", 1), ("postgresql", 5), ("etcd", 4), ("shop", 2)]
)
def test_an_example(stranger, name, count):
    shutil.copytree(TOP / "examples" / name, stranger.person.home / name)
    said = start_pytest(stranger, name, "-pno:cacheprovider", "-Werror").communicate()[0]
    assert f"= {count} passed" in said, said


def test_pytest_shows_what_it_prepares_and_installs_once(stranger):
    (project := stranger.person.home / "layers").mkdir()
    (project / "ssi.toml").write_text('nodes = 1\npackages = ["hello"]\nsetup = "setup"\n')
    for name in "first", "second":
        (project / "setup").write_text(f"mkdir /once; hello >/{name}\n")
        test = f"def test_it(ssi_cluster): ssi_cluster.node(1).run('grep', 'Hello', '/{name}')"
        (project / "test_layers.py").write_text(test)
        running = stranger.person.start(["pytest", "layers"], stderr=subprocess.PIPE, text=True)
        said = running.communicate()[1]
        assert running.returncode == 0
        assert "running the set-up script" in said
        assert ("installing hello" in said) == (name == "first")

# SPDX-License-Identifier: GPL-2.0-or-later
"""What a program has acknowledged or synced survives the crash of any node."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, find_ioproxy, started
from support.marks import in_soak
from support.packages import install_packages
from support.power import crash_after

WRITES = 30


@pytest.fixture(scope="module")
def booted(ssi: Ssi) -> Iterator[Cluster]:
    with started(ssi, 2, "-m", "512") as cluster:
        yield cluster


@pytest.fixture
def duo(booted: Cluster) -> Cluster:
    booted.reset(1, 2)
    return booted


@pytest.mark.parametrize("prefix", [(), ("onnode", "2")])
def test_no_file_of_the_root_looks_like_shared_memory(
    duo: Cluster, prefix: tuple[str, ...]
) -> None:
    """MariaDB never syncs a log that has the device number of /dev/shm."""
    shm, root = duo.run(1, *prefix, "stat", "-Lc%d", "/dev/shm", "/var/lib").split()
    assert shm != root


MOVER = """\
import ctypes, os, subprocess
libc = ctypes.CDLL(None)
os.chdir("/dev/shm")
watcher = libc.inotify_init()
assert libc.inotify_add_watch(watcher, b"/dev/shm", 0x100) > 0  # IN_CREATE
subprocess.run(["migrate", "2", str(os.getpid())], check=True, cwd="/")
open("made", "x").close()
print(os.getcwd(), "made" in os.listdir("/dev/shm"), b"made" in os.read(watcher, 999))
"""


def test_a_process_that_uses_the_directory_moves(duo: Cluster) -> None:
    assert duo.run(1, "python3", "-c", MOVER) == "/dev/shm True True\n"


SAVED = """\
cd /dev/shm; truncate -s 4096 page
setsid -f python3 -c '
import mmap, os, signal
with open("page", "r+b") as file, mmap.mmap(file.fileno(), 0) as page:
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    with open("pid", "w") as note:
        print(os.getpid(), file=note)
    signal.sigwait([signal.SIGUSR1])
    page[:2] = b"42"' </dev/null >/dev/null 2>&1
until [ -s pid ]; do sleep 0.1; done
checkpoint -k "$(cat pid)" /root/saved
while [ -e "/proc/$(cat pid)" ]; do sleep 0.1; done
"""


def test_a_process_that_uses_the_directory_is_saved(duo: Cluster) -> None:
    duo.run(1, "sh", "-ec", SAVED)
    pid = duo.run(1, "cat", "/dev/shm/pid").strip()
    with duo.start(2, "restart", "/root/saved") as restart:
        wait_until(
            lambda: restart.poll() or duo.try_run(1, "where_pid", pid).out == "2\n", "it is back"
        )
        assert not restart.poll()
        duo.run(1, "kill", "-USR1", pid)
    wait_until(lambda: duo.run(1, "head", "-c2", "/dev/shm/page") == "42", "it has written")


@pytest.mark.parametrize("sync", ["sync", pytest.param("sync -f /root", marks=pytest.mark.slow)])
def test_sync_covers_the_writes_of_another_node(duo: Cluster, sync: str) -> None:
    with crash_after(duo, 2):
        duo.run(1, "sh", "-c", f"onnode 2 sh -c 'echo {sync} >/root/written'; {sync}")
    assert duo.run(1, "cat", "/root/written") == f"{sync}\n"


INTERRUPTED = """\
import ctypes, os, signal, sys, threading
porter = int(sys.argv[1])
root = os.open("/", os.O_RDONLY)
signal.signal(signal.SIGALRM, lambda *_: None)
os.kill(porter, signal.SIGSTOP)
threading.Timer(1, os.kill, (porter, signal.SIGCONT)).start()
signal.setitimer(signal.ITIMER_REAL, 0.2)
print(ctypes.CDLL(None).syncfs(root))
"""


def test_no_signal_interrupts_a_held_sync(duo: Cluster) -> None:
    assert duo.python(1, INTERRUPTED, find_ioproxy(duo, 1)) == "0\n"


SQLITE = """\
import sqlite3, sys
print(*sqlite3.connect("/root/last.db", isolation_level=None).execute(sys.argv[1]))
"""


def test_the_last_commit_of_sqlite_survives(duo: Cluster) -> None:
    """SQLite commits by deleting its journal, and by default does not sync the deletion."""
    with crash_after(duo, 2):
        duo.python(2, SQLITE, "CREATE TABLE t AS SELECT 42")
    assert duo.python(1, SQLITE, "SELECT * FROM t") == "(42,)\n"


@dataclasses.dataclass(frozen=True)
class Store:
    """A database's client, and its statements: `write` stores the number & and prints it."""

    client: str
    write: str = "INSERT INTO t VALUES (&); SELECT &;"
    read: str = "SELECT n FROM t;"

    def render_writer(self, first: int, count: int) -> tuple[str, ...]:
        numbers = f"seq {first} {first + count - 1}"
        return "sh", "-c", f"{numbers} | sed 's/.*/{self.write}/' | {self.client}"


STORES = {
    "MariaDB": Store("mariadb -N --unbuffered d"),
    "PostgreSQL": Store("runuser -u postgres -- env -C / psql -qAt -v ON_ERROR_STOP=1"),
    "SQLite": Store("stdbuf -oL sqlite3 -bail /root/d.db"),
    "Redis": Store("stdbuf -oL redis-cli", "HINCRBY t & &", "HKEYS t"),
}

CONFIGURE = """\
printf 'appendonly yes\\nappendfsync always\\n' >>/etc/redis/redis.conf
service redis-server restart
mariadb -e 'CREATE DATABASE d'
"""


def read_numbers(cluster: Cluster, node: int, store: Store) -> set[int]:
    """Return the stored numbers, as soon as the server has recovered."""
    words: list[str] = []

    def answers() -> bool:
        done = cluster.try_run(node, "sh", "-c", store.client, given=f"{store.read}\n".encode())
        words[:] = done.out.split()
        return done.status == 0 and not done.err and all(map(str.isdecimal, words))

    wait_until(answers, f"{store.client} gets an answer", timeout=300)
    return set(map(int, words))


def crash_under_load(cluster: Cluster, node: int, first: int) -> dict[str, list[bytes]]:
    """Crash `node` while all clients write; return the lines of each."""
    writers = [cluster.start(node, *one.render_writer(first, 10**6)) for one in STORES.values()]
    heard: list[list[bytes]] = [[] for _ in writers]
    with ThreadPoolExecutor(len(writers)) as pool, crash_after(cluster, node):
        for writer, lines in zip(writers, heard, strict=True):
            assert writer.stdout
            pool.submit(lines.extend, writer.stdout)
        wait_until(lambda: min(map(len, heard)) >= WRITES, "all clients write", timeout=120)
    for writer in writers:
        writer.communicate()
    return dict(zip(STORES, heard, strict=True))


def crash_at_rest(cluster: Cluster, node: int, first: int, name: str) -> dict[str, list[bytes]]:
    """Crash `node` after one client's last write, which no sync of another program follows."""
    with crash_after(cluster, node):
        said = cluster.run(node, *STORES[name].render_writer(first, WRITES))
    return {name: said.encode().splitlines(keepends=True)}


@pytest.mark.timeout(3600)
@pytest.mark.parametrize(("each_at_rest", "under_load"), [(1, 2), in_soak(2, 12)])
def test_databases_lose_no_acknowledged_write(
    duo: Cluster, each_at_rest: int, under_load: int
) -> None:
    install_packages(duo, "mariadb-server", "postgresql", "sqlite3", "redis-server")
    node = int(duo.status()[1]["init_node"])
    duo.run(node, "sh", "-ec", CONFIGURE)
    for name in "MariaDB", "PostgreSQL", "SQLite":
        duo.run(node, "sh", "-c", STORES[name].client, given=b"CREATE TABLE t (n INT);\n")
    duo.run(node, "sync")
    acknowledged: dict[str, set[int]] = {name: set() for name in STORES}
    at_rest = dict(enumerate([*STORES] * each_at_rest))
    for number in range(len(at_rest) + under_load):
        first = (number + 1) * 10**6
        if number in at_rest:
            heard = crash_at_rest(duo, node, first, at_rest[number])
        else:
            heard = crash_under_load(duo, node, first)
        for name, lines in heard.items():
            acknowledged[name] |= {int(line) for line in lines if line.endswith(b"\n")}
        node = 3 - node
        lost = {
            name: sorted(numbers - read_numbers(duo, node, STORES[name]))
            for name, numbers in acknowledged.items()
        }
        counts = {name: len(numbers) for name, numbers in acknowledged.items()}
        print(f"crash {number + 1}:", counts)  # noqa: T201
        assert lost == {name: [] for name in STORES}
        duo.reset(1, 2)

# SPDX-License-Identifier: GPL-2.0-or-later
"""inotify reports the changes that other nodes make to the root."""

from __future__ import annotations

import itertools
from collections.abc import Iterator

import pytest

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import Cluster, kill_daemon, stop_daemon
from support.packages import install_packages

pytestmark = pytest.mark.timeout(240)

PROGRAM = (TOP / "tests/programs/watcher.py").read_text()
DIRECTORY = "/root/notices"

CHANGES = 0xFCE
"""All events but those of reading."""
OPEN, CLOSE_NOWRITE, CREATE = 0x20, 0x10, 0x100

DEEDS = """\
cd /root/notices
echo new >file; chmod 600 file; echo more >>file; echo less >file
mv file renamed; mv renamed inner/moved; mv inner/moved outer
ln outer inner/link; rm inner/link
mkdir new; chmod 700 inner; mv new old; rmdir old
touch -d 2000-01-01 outer; rm outer
echo end >end
"""

SPOOL = """\
import os
os.chdir("/root/notices")
for number in range(200):
    with open("new", "w") as file:
        file.write(f"job {number}")
    os.rename("new", f"inner/{number}")
"""

# Takes each file as soon as it hears of it.
TAKE = """\
import ctypes, os, struct
libc = ctypes.CDLL(None)
os.chdir("/root/notices/inner")
watcher = libc.inotify_init1(0)
assert libc.inotify_add_watch(watcher, b".", 0x80) > 0
print("watches", flush=True)
number = 0
while number < 200:
    read = os.read(watcher, 65536)
    while read:
        length = struct.unpack_from("iIII", read)[3]
        name, read = read[16 : 16 + length].rstrip(b"\\0").decode(), read[16 + length :]
        assert name == str(number), (name, number)
        with open(name) as file:
            assert file.read() == f"job {number}"
        os.unlink(name)
        number += 1
print("took", number)
"""

DIRECTORIES = 200

# Writes to a file in each directory that it is told of; the files are open, so that it takes no
# time.
WRITE_WHEN_TOLD = f"""\
import os, socket
os.chdir("/root/notices")
for directory in range({DIRECTORIES}):
    os.mkdir(str(directory))
files = [open(f"{{directory}}/file", "wb", 0) for directory in range({DIRECTORIES})]
for file in files:
    file.write(b"old")
server = socket.create_server(("", 3344))
print("ready", flush=True)
for directory in server.accept()[0].makefile():
    files[int(directory)].write(b"new")
"""

# Tells of each directory as soon as it is watched.
WATCH_AND_TELL = f"""\
import ctypes, os, socket, struct
libc = ctypes.CDLL(None)
os.chdir("/root/notices")
line = socket.create_connection(("192.168.50.2", 3344))
line.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
watcher, heard = libc.inotify_init1(0), set()
for directory in range({DIRECTORIES}):
    assert libc.inotify_add_watch(watcher, str(directory).encode(), 0x2) > 0
    line.sendall(b"%d\\n" % directory)
while len(heard) < {DIRECTORIES}:
    read = os.read(watcher, 65536)
    while read:
        which, _, _, length = struct.unpack_from("iIII", read)
        heard.add(which)
        read = read[16 + length :]
print("heard", len(heard))
"""

OPEN_AND_CLOSE = """\
import os
for _ in range(20000):
    os.close(os.open("/root/notices/inner", os.O_RDONLY))
"""

PROGRAMS = """\
cd /root/notices
echo old >file
inotifywait -e close_write --format %f inner >heard 2>said &
until grep -q established said; do sleep 0.1; done
echo file | entr -n cp file copy &
until [ -s copy ]; do sleep 0.1; done
onnode 2 sh -c 'echo new >file; echo job >inner/job'
wait %1
until grep -q new copy; do sleep 0.1; done
kill %2
cat heard
"""


class Watcher:
    """PROGRAM on a node."""

    def __init__(self, cluster: Cluster, node: int, mask: int, *paths: str) -> None:
        self._process = cluster.start_python(node, PROGRAM, str(mask), *paths)
        word, self.pid = self.hear().split()
        assert word == "watches"

    def hear(self) -> str:
        """Return the next event."""
        assert self._process.stdout
        return self._process.stdout.readline().decode().strip()

    def hear_until(self, last: str) -> list[str]:
        """Return all events up to the first that has the word `last`; equal events count once."""
        heard = [self.hear()]
        while last not in heard[-1].split():
            assert heard[-1], (heard, self._process.communicate())
            heard.append(self.hear())
        return [event for event, _ in itertools.groupby(heard)]


@pytest.fixture(autouse=True)
def _directory(trio: Cluster) -> Iterator[None]:
    trio.run(1, "mkdir", "-p", f"{DIRECTORY}/inner")
    yield
    trio.run(1, "rm", "-r", DIRECTORY)


@pytest.mark.short
def test_hears_what_a_watcher_there_hears(trio: Cluster) -> None:
    watchers = [Watcher(trio, node, CHANGES, DIRECTORY, f"{DIRECTORY}/inner") for node in (1, 2, 3)]
    trio.run(2, "sh", "-c", DEEDS)
    far, near, other = (watcher.hear_until("end") for watcher in watchers)
    assert near[0] == f"{DIRECTORY} CREATE file 0"
    assert far == near
    assert other == near


def test_a_file_can_be_taken_at_once(trio: Cluster) -> None:
    taker = trio.start_python(1, TAKE)
    assert taker.stdout
    assert taker.stdout.readline() == b"watches\n"
    trio.python(2, SPOOL)
    assert taker.communicate()[0] == b"took 200\n"


def test_a_watch_holds_when_it_is_set(trio: Cluster) -> None:
    writer = trio.start_python(2, WRITE_WHEN_TOLD)
    assert writer.stdout
    assert writer.stdout.readline() == b"ready\n"
    assert trio.python(1, WATCH_AND_TELL) == f"heard {DIRECTORIES}\n"
    assert writer.wait() == 0


def test_a_removed_file_ends_its_watch(trio: Cluster) -> None:
    trio.run(1, "touch", f"{DIRECTORY}/file")
    watcher = Watcher(trio, 1, CHANGES, f"{DIRECTORY}/file", f"{DIRECTORY}/inner")
    trio.run(2, "sh", "-c", f"rm {DIRECTORY}/file; rmdir {DIRECTORY}/inner")
    heard = [watcher.hear() for _ in range(5)]
    assert sorted(heard) == sorted(
        [
            f"{DIRECTORY}/file ATTRIB - 0",
            f"{DIRECTORY}/file DELETE_SELF - 0",
            f"{DIRECTORY}/file IGNORED - 0",
            f"{DIRECTORY}/inner DELETE_SELF - 0",
            f"{DIRECTORY}/inner IGNORED - 0",
        ]
    )


def test_daemons_that_are_killed_lose_nothing(trio: Cluster) -> None:
    taker = trio.start_python(1, TAKE)
    assert taker.stdout
    assert taker.stdout.readline() == b"watches\n"
    writer = trio.start_python(2, SPOOL)
    kill_daemon(trio, 1)
    kill_daemon(trio, 2)
    # The command that started the writer is lost with the daemon; the writer goes on.
    writer.communicate()
    wait_until(lambda: not trio.run(1, "ls", f"{DIRECTORY}/inner"), "all files are taken")


@pytest.mark.slow  # the guide has inotifywait, too
def test_programs_of_debian(trio: Cluster) -> None:
    install_packages(trio, "inotify-tools", "entr")
    assert trio.run(1, "bash", "-c", PROGRAMS) == "job\n"


@pytest.mark.slow
def test_who_cannot_keep_up_is_told(trio: Cluster) -> None:
    watcher = Watcher(trio, 1, OPEN | CLOSE_NOWRITE, DIRECTORY)
    stopped = stop_daemon(trio, 1, 5)
    trio.python(2, OPEN_AND_CLOSE)
    heard = watcher.hear_until("Q_OVERFLOW")
    assert len(heard) > 1000
    stopped.communicate()


@pytest.mark.short
def test_who_watches_moves(trio: Cluster) -> None:
    watcher = Watcher(trio, 1, CREATE, DIRECTORY)
    trio.run(1, "migrate", "3", watcher.pid)
    for node in (1, 2, 3):
        trio.run(node, "touch", f"{DIRECTORY}/{node}")
        assert watcher.hear().split()[1:3] == ["CREATE", str(node)]


def test_nodes_come_and_go(trio: Cluster) -> None:
    watchers = [Watcher(trio, node, CREATE, DIRECTORY) for node in (1, 3)]
    trio.crash(3)
    assert watchers[0].hear() == "- Q_OVERFLOW - 0"
    trio.run(2, "touch", f"{DIRECTORY}/two")
    trio.boot(3)
    trio.run(3, "touch", f"{DIRECTORY}/three")
    assert [watchers[0].hear().split()[2] for _ in "12"] == ["two", "three"]

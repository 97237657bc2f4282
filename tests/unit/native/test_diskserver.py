# SPDX-License-Identifier: GPL-2.0-or-later
"""native/diskserver; the test plays QEMU, and the host's own code reads the resulting files."""

import contextlib
import errno
import fcntl
import random
import socket
import struct
import subprocess

import pytest

from ssi.common import uapi
from ssi.host.cluster.disks.changes import SECTOR, apply_changes
from ssi.host.nodes.writecache import lose_cache
from ssi.host.paths import NATIVE
from ssi.testing import wait_until
from support import sandbox

SECTORS = 64
READ, WRITE, FLUSH, TRIM = 0, 1, 3, 4


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    output = tmp_path_factory.mktemp("diskserver") / "diskserver"
    return sandbox.compile_sanitized([NATIVE / "diskserver/diskserver.c"], output)


class Client:
    def __init__(self, connection):
        self._stream = connection.makefile("rwb")
        assert self._stream.read(18).startswith(b"NBDMAGIC")
        self._send(struct.pack(">I8sII", 0, b"IHAVEOPT", 1, 0))
        [self.size] = struct.unpack(">Q126x", self._stream.read(134))

    def _send(self, data):
        self._stream.write(data)
        self._stream.flush()

    def ask(self, kind, offset=0, length=0, data=b""):
        """Return the request's error number."""
        self._send(struct.pack(">IHHQQI", 0x25609513, 0, kind, 1, offset, length) + data)
        return struct.unpack(">4xI8x", self._stream.read(16))[0]

    def read(self, offset, length):
        assert not self.ask(READ, offset, length)
        return self._stream.read(length)

    def write(self, offset, data):
        assert not self.ask(WRITE, offset, len(data), data)


@contextlib.contextmanager
def serving(program, kind, path, other=None):
    """Yield a client; afterwards the server has exited."""
    ours, theirs = socket.socketpair()
    with ours, theirs, path.open("r+b") as file, contextlib.ExitStack() as stack:
        second = stack.enter_context(other.open("r+b")).fileno() if other else -1
        fds = theirs.fileno(), file.fileno(), second
        argv = [program, "2", f"{kind},{','.join(map(str, fds))},1", "--", "true"]
        with subprocess.Popen(
            argv, pass_fds=[fd for fd in fds if fd >= 0], stderr=subprocess.PIPE
        ) as process:
            theirs.close()
            try:
                yield Client(ours)
            finally:
                ours.shutdown(socket.SHUT_RDWR)
            assert process.stderr.read() == b""


def write_randomly(chance, client, model):
    first = chance.randrange(SECTORS)
    data = chance.randbytes(chance.randint(1, min(20, SECTORS - first)) * SECTOR)
    client.write(first * SECTOR, data)
    model[first * SECTOR : first * SECTOR + len(data)] = data


@pytest.fixture
def disk(tmp_path):
    (tmp_path / "disk").write_bytes(random.Random(0).randbytes(SECTORS * SECTOR))
    return tmp_path / "disk"


def test_two_nodes_see_each_others_changes_to_a_base(program, disk, tmp_path):
    chance, original, changes = random.Random(1), disk.read_bytes(), tmp_path / "changes"
    model = bytearray(original)
    changes.write_bytes(bytes(SECTORS * (SECTOR + 1)))
    with (
        serving(program, "changes", changes, disk) as writer,
        serving(program, "changes", changes, disk) as reader,
    ):
        for _ in range(5):
            write_randomly(chance, writer, model)
            assert reader.read(0, reader.size) == model
    assert disk.read_bytes() == original
    apply_changes(changes, disk)
    assert disk.read_bytes() == model


def test_a_crash_undoes_exactly_the_writes_since_the_last_flush(program, disk, tmp_path):
    chance, model, log = random.Random(2), bytearray(disk.read_bytes()), tmp_path / "log"
    log.touch()
    with serving(program, "cached", disk, log) as client:
        write_randomly(chance, client, model)
        assert not client.ask(FLUSH)
        flushed = bytes(model)
        for _ in range(9):
            write_randomly(chance, client, model)
    assert disk.read_bytes() == model
    with log.open("rb") as file:
        lose_cache(file, disk, None)
    assert disk.read_bytes() == flushed


@pytest.mark.parametrize(
    ("offset", "length"),
    [(SECTORS * SECTOR, SECTOR), (2**64 - SECTOR, 2 * SECTOR), (1, SECTOR), (0, 1), (0, 0)],
)
def test_a_request_outside_the_sectors_changes_nothing(program, disk, offset, length):
    before = disk.read_bytes()
    with serving(program, "plain", disk) as client:
        assert client.ask(READ, offset, length) == errno.EINVAL
        assert client.ask(WRITE, offset, length, bytes(length)) == errno.EINVAL
    assert disk.read_bytes() == before


def test_a_discard_frees_the_hosts_blocks(program, disk):
    before = disk.read_bytes()
    with serving(program, "plain", disk) as client:
        assert not client.ask(TRIM, 4096, 8192)
    assert disk.read_bytes() == before[:4096] + bytes(8192) + before[12288:]
    assert disk.stat().st_blocks * 512 < len(before)


def test_a_lock_excludes_other_nodes_until_its_server_exits(program, disk):
    def lock(client):
        client.write(0, uapi.host_lock.pack(5, fcntl.F_WRLCK, 0).ljust(SECTOR, b"\0"))
        return uapi.host_lock.unpack_from(client.read(0, SECTOR))[2]

    with serving(program, "locks", disk) as second:
        with serving(program, "locks", disk) as first:
            assert (lock(first), lock(second)) == (0, errno.EAGAIN)
        wait_until(lambda: not lock(second))

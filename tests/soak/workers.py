# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's side of the workloads: their installation, their start, and their logs."""

from __future__ import annotations

import contextlib
import io
import socket
import subprocess
import tarfile
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path

from soak import probes
from soak.history import NODES, WRONG, Operation, steady_time
from soak.journal import Journal
from soak.node import network
from soak.node.places import LOG, PORT, RUNTIMES, SHARED, STOP, STOPPED, USER
from soak.node.worker import Worker
from support.clusters import DRIVER, SLOWNESS, Cluster
from support.runtimes import install_runtime

INSTALL = f"""\
useradd {USER}
packages=$(python3 -c 'import site; print(site.getsitepackages()[0])')
mkdir -p "$packages"; tar -xzoC "$packages"; python3 -m compileall -q "$packages/soak"
mkdir -m 777 {SHARED}; cd {SHARED}; umask 0
mkfifo $(seq -f fifo.%g {len(NODES)}); touch append served flock lockf sqlite keepalive respawn
printf '%s\\n' 'path = /usr/bin/python3' 'args = -m soak.node.services keepalive' \\
    'user = {USER}' 'error_limit = 1000' >/etc/soak-server
echo 'soak:2345:respawn:/usr/bin/python3 -m soak.node.services respawn' >>/etc/inittab.ssi
sync; telinit q; spawndaemon -U -r /etc/soak-server
"""
ROUNDS = 10
REMOVE = """\
sed -i /^soak:/d /etc/inittab.ssi; telinit q; spawndaemon -k -d /usr/bin/python3
"""


def _pack() -> bytes:
    directory, packed = Path(__file__).parent, io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as archive:
        for path in (
            directory / "__init__.py",
            directory / "history.py",
            *directory.glob("node/*.py"),
        ):
            member = tarfile.TarInfo(str(path.relative_to(directory.parent)))
            member.size = path.stat().st_size
            archive.addfile(member, io.BytesIO(path.read_bytes()))
    return packed.getvalue()


class NodeWorkers:
    """The workers of one boot of a node. A thread copies their log into the journal."""

    def __init__(self, cluster: Cluster, journal: Journal, node: int, name: str, seed: int) -> None:
        self.name = name
        self._cluster, self._journal, self._node = cluster, journal, node
        self._offset = 0
        self._closed = threading.Event()
        self._tail: subprocess.Popen[bytes] | None = None
        self._pid = probes.run(
            cluster,
            node,
            (
                f"mkdir -m 777 {LOG.parent}; cd {SHARED}; setpriv --reuid {USER} --regid {USER} "
                f"--clear-groups env SOAK_NODES={len(NODES)} SOAK_SLOWNESS={SLOWNESS} "
                f"SOAK_EMULATED={DRIVER.features.slowness > 1:d} "
                f"python3 -m soak.node.main {node} {name} {seed}"
            ),
        ).strip()
        self._thread = threading.Thread(target=self._follow, daemon=True)
        self._thread.start()

    def _follow(self) -> None:
        # The command ends when the node's ssid is killed.
        while not self._closed.wait(1):
            words = "exec", "-c", str(self._cluster.number), "-n", str(self._node), "--"
            self._tail = self._cluster.ssi.person.start(
                ["ssi", *words, "tail", "-f", "-c", f"+{self._offset + 1}", str(LOG)],
                stdin=subprocess.DEVNULL,
                stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL,
            )
            with self._tail:
                for line in self._tail.stdout or ():
                    if line.endswith(b"\n"):
                        self._journal.add(self._decode(line))
                        self._offset += len(line)

    def _decode(self, line: bytes) -> Operation:
        try:
            return Operation.decode(line)
        except ValueError:  # the workers' standard error
            return Operation("worker", self.name, steady_time(), steady_time(), WRONG, repr(line))

    def trim_log(self) -> None:
        """Give the node the memory back that the copied part of the log takes."""
        if self._offset:
            probes.run(self._cluster, self._node, f"fallocate -p -l {self._offset} {LOG}")

    def ask_to_stop(self) -> None:
        probes.run(self._cluster, self._node, f"touch {STOP}")

    def has_stopped(self) -> bool:
        """Return whether only the receivers run, and the journal has the whole log."""
        size = probes.run(self._cluster, self._node, f"[ ! -e {STOPPED} ] || stat -c %s {LOG}")
        return bool(size) and int(size) <= self._offset

    def end_receivers(self) -> None:
        probes.run(self._cluster, self._node, f"kill {self._pid}")

    def close(self) -> None:
        self._closed.set()
        while self._thread.is_alive():
            if self._tail:
                self._tail.kill()
            self._thread.join(0.2)
        self._journal.forget(self.name)


@contextlib.contextmanager
def services(cluster: Cluster, runtimes: Iterable[str]) -> Iterator[int]:
    """Install the programs and run both services; yield the server's port on the host."""
    probes.run(cluster, 1, INSTALL, _pack())
    for name in runtimes:
        command = f"{install_runtime(cluster, name)} {ROUNDS // SLOWNESS}"
        record = f"{{ echo {command}; runuser -u {USER} -- {command}; }} >{RUNTIMES}/{name}"
        probes.run(cluster, 1, f"mkdir -p {RUNTIMES}; {record}; sync")
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    cluster.ssi("publish", str(cluster.number), f"{port}:{PORT}")
    yield port
    # After a violation the services stay, as part of the evidence.
    probes.run(cluster, 1, REMOVE)


@contextlib.contextmanager
def host_client(journal: Journal, port: int, seed: int) -> Iterator[None]:
    """Run the workload that uses the published port."""
    worker, ended = Worker("published", "host", 0, seed, journal.add), threading.Event()

    def work() -> None:
        while not ended.wait(SLOWNESS):
            worker.perform(lambda worker: network.use_published_port(worker, port))

    thread = threading.Thread(target=work, daemon=True)
    thread.start()
    try:
        yield
    finally:
        ended.set()
        thread.join(2 * network.UPLINK_S)  # the last operation writes to the journal

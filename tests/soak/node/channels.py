# SPDX-License-Identifier: GPL-2.0-or-later
"""Workloads that send words to a receiver on each node: FIFOs, Unix sockets, both kinds of queues.

A receiver returns only by an error.
"""

from __future__ import annotations

import ctypes
import os
import socket
import struct

from soak.history import WORKING
from soak.node.counters import IPC_CREAT, KEY
from soak.node.places import SHARED
from soak.node.worker import Worker, call

TYPE = struct.pack("l", 1)
MQ_BYTES = 8192


def _begin(worker: Worker) -> list[str]:
    """Choose the next target in turn; return the words for that target."""
    worker.target = WORKING[(WORKING.index(worker.target or worker.node) + 1) % len(WORKING)]
    worker.step(f"send to node{worker.target}")
    return [worker.word() for _ in range(3)]


def send_fifo(worker: Worker) -> list[str]:
    words = _begin(worker)
    with (SHARED / f"fifo.{worker.target}").open("wb", buffering=0) as fifo:
        for word in words:
            fifo.write(f"{word}\n".encode())
    return words


def receive_fifo(worker: Worker) -> None:
    with os.fdopen(os.open(SHARED / f"fifo.{worker.node}", os.O_RDWR), errors="replace") as fifo:
        for line in fifo:
            worker.received(line.strip())
    raise OSError("end of file, although the reader is a writer too")


def send_unix(worker: Worker) -> list[str]:
    words = _begin(worker)
    with socket.socket(socket.AF_UNIX) as link:
        link.connect(f"{SHARED}/unix.{worker.target}")
        for word in words:
            link.sendall(f"{word}\n".encode())
    return words


def listen_unix(node: int) -> socket.socket:
    (path := SHARED / f"unix.{node}").unlink(missing_ok=True)
    return socket.create_server(str(path), family=socket.AF_UNIX)


def receive_unix(listener: socket.socket, worker: Worker) -> None:
    while True:
        with listener.accept()[0] as link, link.makefile(errors="replace") as lines:
            for line in lines:
                worker.received(line.strip())


def _open_msg(node: int) -> int:
    return call("msgget", KEY + node, IPC_CREAT | 0o600)


def send_msg(worker: Worker) -> list[str]:
    words = _begin(worker)
    queue = _open_msg(worker.target)
    for word in words:
        call("msgsnd", queue, TYPE + word.encode(), len(word), 0)
    return words


def receive_msg(worker: Worker) -> None:
    queue, buffer = _open_msg(worker.node), ctypes.create_string_buffer(len(TYPE) + 100)
    while True:
        size = call("msgrcv", queue, buffer, 100, 0, 0)
        worker.received(buffer.raw[len(TYPE) :][:size].decode(errors="replace"))


def _open_mq(node: int) -> int:
    return call("mq_open", f"/soak.{node}".encode(), os.O_RDWR | os.O_CREAT, 0o600, None)


def send_mq(worker: Worker) -> list[str]:
    words = _begin(worker)
    queue = _open_mq(worker.target)
    for word in words:
        call("mq_send", queue, word.encode(), len(word), 0)
    os.close(queue)
    return words


def receive_mq(worker: Worker) -> None:
    queue, buffer = _open_mq(worker.node), ctypes.create_string_buffer(MQ_BYTES)
    while True:
        size = call("mq_receive", queue, buffer, MQ_BYTES, None)
        worker.received(buffer.raw[:size].decode(errors="replace"))

# SPDX-License-Identifier: GPL-2.0-or-later
"""Processes in nodes that make file calls for a test."""

import contextlib
import json
import os

from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import run_in_ramdisk

PROGRAM = TOP / "tests/programs/filecalls.py"


class Caller:
    def __init__(self, process):
        self._process = process

    def send(self, *call, user=0):
        os.write(self._process.stdin.fileno(), json.dumps([user, *call]).encode() + b"\n")

    def receive(self):
        return json.loads(self._process.stdout.readline())

    def __call__(self, *call, user=0):
        self.send(*call, user=user)
        return self.receive()


@contextlib.contextmanager
def calling(cluster, *nodes):
    with contextlib.ExitStack() as stack:
        started = [cluster.start(node, "python3", "-Sc", PROGRAM.read_text()) for node in nodes]
        yield [Caller(stack.enter_context(one)) for one in started]


def list_shared(cluster, inode, *, node=1, lockspace="root"):
    """Return the locks and the waiters that dlm_controld has of a file."""
    listed = run_in_ramdisk(cluster, node, f"dlm_tool plocks {lockspace}")
    assert listed.status == 0, listed
    return [line for line in listed.out.splitlines() if line.startswith(f"{inode} ")]


def wait_for_return(cluster, caller, **where):
    """Wait until the locks of the caller's descriptor 10 are in the caller's kernel alone."""
    inode = caller("inode", 10)

    def has_returned():
        caller("find_lock", 10, "GETLK", "RD", 0)
        return not list_shared(cluster, inode, **where)

    wait_until(has_returned, "dlm_controld has no lock of the file")

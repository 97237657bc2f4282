# SPDX-License-Identifier: GPL-2.0-or-later
"""Uses each request whose number differs in an unversioned kernel. Run it on node 1 of two."""

import contextlib
import ctypes
import errno
import os
import shutil
import signal
import socket
import struct
import subprocess
import sys
import tempfile

LIBC = ctypes.CDLL(None, use_errno=True)
IPC_CREAT, IPC_RMID, SEM_UNDO = 0o1000, 0, 0x1000


@contextlib.contextmanager
def running(node, function, *arguments):
    """Run a function of this program on a node; it prints a line when it is ready."""
    argv = ["onnode", str(node), sys.executable, __file__, function.__name__, *map(str, arguments)]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as child:
        assert child.stdout.readline()
        yield child
    assert child.returncode == 0, (function, child.returncode)


def await_end():
    print(flush=True)
    sys.stdin.read()


def send_and_unlink():
    queue = LIBC.mq_open(b"/queue", os.O_WRONLY)
    assert LIBC.mq_send(queue, b"hello", 5, 0) == 0
    assert LIBC.mq_unlink(b"/queue") == 0
    await_end()


def check_queues():
    queue = LIBC.mq_open(b"/queue", os.O_RDWR | os.O_CREAT | os.O_NONBLOCK, 0o600, None)
    with running(2, send_and_unlink):
        assert LIBC.mq_receive(queue, ctypes.create_string_buffer(8192), 8192, None) == 5
    assert LIBC.mq_open(b"/queue", os.O_RDWR) < 0
    LIBC.mq_close(queue)


def pass_deleted_file():
    with socket.socket(socket.AF_UNIX) as client, open("deleted", "w+") as file:
        print("text", end="", file=file, flush=True)
        os.unlink("deleted")
        client.bind("client")
        client.connect("server")
        socket.send_fds(client, [b"x"], [file.fileno()])
        await_end()


def check_sockets():
    with socket.create_server("server", family=socket.AF_UNIX) as server:
        with running(2, pass_deleted_file) as child, server.accept()[0] as line:
            _, [file], _, _ = socket.recv_fds(line, 1, 1)
            assert os.pread(file, 9, 0) == b"text"
            assert line.getpeername() == "client"
            pid = line.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 4)
            assert struct.unpack("i", pid) == (child.pid,)
        os.close(file)


def write_program():
    try:
        os.open("program", os.O_WRONLY)
    except OSError as error:
        if error.errno == errno.ETXTBSY:
            await_end()


def check_programs():
    argv = [shutil.copy("/bin/sleep", "./program"), "1000"]
    with subprocess.Popen(argv) as program, running(2, write_program):
        program.kill()


def wait_until_alarm(semaphores):
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 1, 1)
    assert LIBC.semop(int(semaphores), struct.pack("Hhh", 0, -1, 0), 1) < 0
    assert ctypes.get_errno() == errno.EINTR
    signal.setitimer(signal.ITIMER_REAL, 0)  # Python drops the handler before it exits
    await_end()


def raise_with_undo(semaphores):
    assert LIBC.semop(int(semaphores), struct.pack("Hhh", 0, 1, SEM_UNDO), 1) == 0
    await_end()


def check_semaphores():
    semaphores = LIBC.semget(0, 1, IPC_CREAT | 0o600)
    with running(2, wait_until_alarm, semaphores), running(1, raise_with_undo, semaphores) as child:
        refusal = subprocess.run(["migrate", "2", str(child.pid)], capture_output=True, check=False)
        assert b"SEM_UNDO" in refusal.stderr, refusal
    LIBC.semctl(semaphores, 0, IPC_RMID)


def hold_listener_and_deleted_file():
    with (
        socket.create_server("listener", family=socket.AF_UNIX),
        tempfile.TemporaryFile(dir="."),
        subprocess.Popen(["sleep", "1000"], stdin=subprocess.DEVNULL) as child,
    ):
        await_end()
        child.kill()


def check_trees():
    with running(1, hold_listener_and_deleted_file) as child:
        subprocess.run(["migrate", "--tree", "2", str(child.pid)], check=True)


if sys.argv[1].startswith("check_"):
    with tempfile.TemporaryDirectory(dir="/root") as directory:
        os.chdir(directory)
        for name in sys.argv[1:]:
            globals()[name]()
else:
    globals()[sys.argv[1]](*sys.argv[2:])

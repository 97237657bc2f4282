# SPDX-License-Identifier: GPL-2.0-or-later
"""meanwhile.py CASE [WORD...]: moves a child to node 2, and changes its surroundings meanwhile.

Runs on node 1. Prints the outcome of `migrate`, then the child's node and the child's findings.
"""

import ctypes
import fcntl
import mmap
import os
import resource
import select
import signal
import socket
import struct
import subprocess
import sys
import tempfile
import termios
import threading
import time
from pathlib import Path

REACHED, CHANGED = Path("/run/ssi/fault.reached"), Path("/root/changed")
"""ssid waits at the point that the test has chosen; the test lets ssid go on."""
IN_CREATE, IN_Q_OVERFLOW = 0x100, 0x4000
SYS_CLONE, CLONE_VFORK = 56, 0x4000
TIMEOUT_S = 60

libc = ctypes.CDLL(None)


def wait_until(true):
    deadline = time.monotonic() + TIMEOUT_S
    while not true():
        assert time.monotonic() < deadline
        time.sleep(0.001)


class Child:
    """A process that runs a generator, up to the next `yield` at each `step`."""

    def __init__(self, steps):
        orders, self._orders = os.pipe()
        answers, its_answers = os.pipe()
        self.pid = os.fork()
        if not self.pid:
            os.close(self._orders)
            os.close(answers)
            for answer in steps:
                os.write(its_answers, f"{os.uname().nodename} {answer}\n".encode())
                if not os.read(orders, 1):
                    break
            os._exit(0)
        os.close(orders)
        os.close(its_answers)
        self._answers = os.fdopen(answers)
        self.hear()

    def order(self):
        os.write(self._orders, b"x")

    def hear(self):
        return self._answers.readline().strip()

    def step(self):
        self.order()
        return self.hear()

    def move(self, change=None, then=None):
        """Run `change` while ssid waits at a point of the move, and `then` when ssid goes on."""
        words = ["migrate", "2", str(self.pid)]
        with subprocess.Popen(words, stderr=subprocess.PIPE, text=True) as moving:
            if change:
                wait_until(lambda: REACHED.exists() or moving.poll() is not None)
                try:
                    change()
                finally:
                    CHANGED.touch()
            if then:
                then()
            said = moving.stderr.read().strip()
        print(said.rpartition(f"{self.pid}: ")[2] if moving.returncode else "moved")


def read_all(fd):
    return b"".join(iter(lambda: os.read(fd, 100), b""))


def last_words(reader, writer, words):
    def steps():
        os.close(writer)
        yield
        yield read_all(reader)

    def change():
        if words:
            os.write(writer, words.encode())
        os.close(writer)

    child = Child(steps())
    os.close(reader)
    child.move(change)
    print(child.step())


def pipe(words=""):
    last_words(*os.pipe(), words)


def pair(words=""):
    last_words(*(end.detach() for end in socket.socketpair()), words)


def end_in_transit():
    reader, writer = os.pipe()
    one, other = socket.socketpair()
    socket.send_fds(one, [b"x"], [writer])
    os.close(writer)

    def steps():
        one.close()
        other.close()
        yield
        yield read_all(reader)

    child = Child(steps())
    os.close(reader)
    child.move()
    (writer,) = socket.recv_fds(other, 1, 1)[1]
    os.write(writer, b"late")
    os.close(writer)
    print(child.step())


def many_pipes():
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
    pipes = [os.pipe() for _ in range(1000)]

    def steps():
        for _, writer in pipes:
            os.close(writer)
        yield
        yield os.read(pipes[-1][0], 9)

    child = Child(steps())
    child.move()
    os.write(pipes[-1][1], b"last")
    print(child.step())


def position():
    Path("file").write_text("first second")
    fd = os.open("file", os.O_RDONLY)

    def steps():
        yield
        yield read_all(fd)

    child = Child(steps())
    child.move(lambda: (os.read(fd, len("first ")), os.close(fd)))
    print(child.step())


def move_reader(change):
    Path("file").write_text("old")

    def steps():
        fd = os.open("file", os.O_RDONLY)
        yield
        yield read_all(fd)

    child = Child(steps())
    child.move(change)
    print(child.step())


def grown_file():
    move_reader(lambda: Path("file").write_text("old and more"))


def replaced_file():
    move_reader(lambda: (Path("file").rename("file.1"), Path("file").write_text("new")))


def passing_descriptor():
    def steps():
        yield
        with Path("/run/ssi/proc/self/stat").open("rb"):
            yield
        yield
        yield "goes on"

    def close_after_freeze():
        status = Path(f"/run/ssi/proc/{child.pid}/status")
        wait_until(lambda: "TracerPid:\t0" not in status.read_text())
        child.step()

    os.nice(-20)  # ahead of ssid and CRIU
    child = Child(steps())
    child.move(child.step, close_after_freeze)
    print(child.step())


def late_fork():
    def steps():
        with socket.create_server(("", 0)) as server:
            yield
            alive, kept = os.pipe()
            # os.fork reads the cluster's /proc, and so would wait for ssid.
            if not libc.fork():
                os.close(kept)
                os.read(alive, 1)
                os._exit(0)
            yield
            yield server.fileno() > 0

    child = Child(steps())
    child.move(child.step)
    print(child.step())


def refused_wait():
    def steps():
        waiter = threading.Thread(target=select.epoll().poll, daemon=True)
        waiter.start()
        yield
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW):
            yield
            status = Path(f"/run/ssi/proc/{waiter.native_id}/status").read_text().split()
            yield f"blocks {int(status[status.index('SigBlk:') + 1], 16)}"

    child = Child(steps())
    child.move(child.step)
    print(child.step())


def late_terminal():
    resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
    *_, (master, terminal) = (os.openpty() for _ in range(1002))

    def steps():
        for fd in map(int, os.listdir("/run/ssi/proc/self/fd")):
            if fd != terminal and os.isatty(fd):
                os.close(fd)
        yield
        yield os.write(terminal, b"hello")

    child = Child(steps())
    child.move()
    print(child.step(), os.read(master, 5))


def event():
    def steps():
        fd = libc.inotify_init()
        libc.inotify_add_watch(fd, b".", IN_CREATE)
        yield
        mask = select.select([fd], [], [], 5)[0] and struct.unpack_from("iI", os.read(fd, 999))[1]
        yield {IN_CREATE: "created", IN_Q_OVERFLOW: "overflow"}[mask] if mask else "nothing"

    child = Child(steps())
    child.move(lambda: Path("new").touch())
    print(child.step())


def messages(kind, *sizes):
    """Move both ends of a pair; a second move meets messages that have been peeked at."""

    def steps():
        one, other = socket.socketpair(type=getattr(socket, kind))
        for size in sizes:
            one.send(bytes(int(size)))
        yield
        other.recv(1, socket.MSG_PEEK)
        yield " ".join(str(len(other.recv(1 << 17, socket.MSG_DONTWAIT))) for _ in sizes)

    child = Child(steps())
    child.move()
    child.move()
    print(child.step())


def named_socket():
    def steps():
        server = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        server.bind("\0meanwhile")
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as client:
            client.sendto(b"", server.getsockname())
            client.sendto(b"second", server.getsockname())
        yield
        yield [server.recv(9, socket.MSG_DONTWAIT) for _ in range(2)][1]

    child = Child(steps())
    child.move()
    print(child.step())


def many_objects():
    def steps():
        resource.setrlimit(resource.RLIMIT_NOFILE, (4096, 4096))
        # Neighbors with different rights stay different mappings.
        rights = mmap.PROT_READ, mmap.PROT_READ | mmap.PROT_WRITE
        maps = [mmap.mmap(-1, 4096, mmap.MAP_PRIVATE, rights[i % 2]) for i in range(10_000)]
        for one in maps[1::2]:
            one[0] = 1
        poller, pipes = select.epoll(), [os.pipe() for _ in range(500)]
        for reader, writer in pipes:
            poller.register(reader, select.EPOLLIN)
            os.write(writer, b"x")
        yield
        yield f"{sum(one[0] for one in maps)} {len(poller.poll(0))}"

    child = Child(steps())
    child.move()
    print(child.step())


def deleted_file():
    def steps():
        fd = os.open("large", os.O_RDWR | os.O_CREAT)
        os.pwrite(fd, b"end", 2 << 30)
        Path("large").unlink()
        yield
        yield os.pread(fd, 9, 2 << 30)

    child = Child(steps())
    child.move()
    print(child.step())


def killed_at_arrival():
    def steps():
        threading.stack_size(1 << 16)
        for _ in range(200):
            threading.Thread(target=time.sleep, args=(1000,)).start()
        yield

    child = Child(steps())
    child.move()
    # CRIU is still releasing the threads when `migrate` returns.
    subprocess.run(["sh", "-c", f"migrate 1 {child.pid} && kill -9 {child.pid}"], check=True)
    wait_until(lambda: os.waitpid(child.pid, os.WNOHANG)[0])
    print("has ended")


def killed_in_dump(caller):
    """Kill a threaded process while CRIU, or the plugin, waits for the first thread."""

    def steps():
        # The plugin makes a large process fork the keeper of its memory.
        memory = b"x" * (16 << 20) if caller == "plugin" else b""
        threading.Thread(target=time.sleep, args=(1000,)).start()
        os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))
        yield len(memory)

    def is_awaited():
        if caller == "plugin" and not os.pread(children, 9, 0):
            return False
        text = os.pread(status, 999, 0)
        return b"State:\tR" in text and b"TracerPid:\t0" not in text

    child = Child(steps())
    task = f"/run/ssi/proc/{child.pid}/task/{child.pid}"
    status, children = (os.open(f"{task}/{name}", os.O_RDONLY) for name in ("status", "children"))
    with subprocess.Popen(["migrate", "2", str(child.pid)], stderr=subprocess.DEVNULL) as move:
        # The loop must interrupt the first thread, which runs only for moments.
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))
        while not is_awaited() and move.poll() is None:
            time.sleep(0.0001)
        os.kill(child.pid, signal.SIGKILL)
        wait_until(lambda: os.waitpid(child.pid, os.WNOHANG)[0])
    print("has ended")


def read_status(pid, thread=None):
    return Path(f"/run/ssi/proc/{pid}/task/{thread or pid}/status").read_text()


def is_stopped(pid):
    threads = os.listdir(f"/run/ssi/proc/{pid}/task")
    return all("State:\tT" in read_status(pid, thread) for thread in threads)


def receive_with_timeout(far):
    """Wait in a call that the plugin, and not the kernel, restarts after a freeze."""
    far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 1000, 0))
    far.recv(9)


def wait_for_receiver(pid):
    tasks = Path(f"/run/ssi/proc/{pid}/task")
    wait_until(lambda: any(one.read_text().startswith("45 ") for one in tasks.glob("*/syscall")))


def report_unread(pid, near):
    wait_until(lambda: is_stopped(pid))
    print("unread" if any(fcntl.ioctl(near, termios.TIOCOUTQ, bytes(4))) else "consumed")
    os.kill(pid, signal.SIGKILL)


def stopped_in_freeze():
    """Stop a process when CRIU has frozen its first two threads, and waits for the third."""
    near, far = socket.socketpair()

    def vfork():
        os.read(delay, 1)
        if not libc.syscall(SYS_CLONE, CLONE_VFORK, 0, 0, 0, 0):
            far.close()
            signal.pause()

    def steps():
        near.close()
        threading.Thread(target=receive_with_timeout, args=(far,)).start()
        threading.Thread(target=vfork).start()
        yield

    def delay_third():
        os.write(order, b"x")
        wait_until(children.read_text)

    def stop():
        wait_until(lambda: "TracerPid:\t0" not in read_status(child.pid, third))
        os.kill(child.pid, signal.SIGSTOP)
        near.send(b"x")
        os.kill(int(children.read_text()), signal.SIGKILL)

    delay, order = os.pipe()
    child = Child(steps())
    far.close()
    wait_for_receiver(child.pid)
    third = os.listdir(f"/run/ssi/proc/{child.pid}/task")[-1]
    children = Path(f"/run/ssi/proc/{child.pid}/task/{third}/children")
    child.move(delay_third, stop)
    report_unread(child.pid, near)


def invalid_configuration():
    """CRIU's configuration file belongs to the user's own CRIU."""
    path = Path("/etc/criu/default.conf")
    child = Child(iter(["", "goes on"]))
    path.parent.mkdir(exist_ok=True)
    try:
        child.move(lambda: path.write_text("no-such-option\n"))
        subprocess.run(["migrate", "1", str(child.pid)], check=True)
    finally:
        path.unlink()
    print(child.step())


def connection(host):
    size = 1_000_000
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    with socket.create_server((host, 0), family=family) as server:
        near = socket.create_connection(server.getsockname()[:2], 20)
        far = server.accept()[0]

    def steps():
        near.close()
        yield
        far.sendall(far.recv(size, socket.MSG_WAITALL))
        yield "has answered"

    child = Child(steps())
    far.close()
    child.move()
    child.order()
    near.sendall(bytes(size))
    assert near.makefile("rb").read(size) == bytes(size)
    print(child.hear())


with tempfile.TemporaryDirectory(dir="/root") as directory:
    os.chdir(directory)
    globals()[sys.argv[1]](*sys.argv[2:])

# SPDX-License-Identifier: GPL-2.0-or-later
"""introspect.py [savable]: records what a process sees of itself, at first and at each SIGUSR1.

The files 0, 1, ... each get a JSON object with all that /proc/self has, the status of each
descriptor, and the answers about two uncollected children. With an argument, the process has only
descriptors that `checkpoint` saves.
"""

import contextlib
import ctypes
import fcntl
import itertools
import json
import os
import re
import resource
import signal
import socket
import stat
import struct
import sys
import tempfile
import threading

LIBC = ctypes.CDLL(None)
OF_THE_NODE = {"net", "mounts", "mountinfo", "mountstats"}
NOT_TEXT = {"mem", "pagemap", "clear_refs", "goto", "cantmove"}
STATUS = "mode", "ino", "dev", "nlink", "uid", "gid", "size", "rdev", "mtime_ns", "ctime_ns"


def change_attributes():
    os.nice(3)
    os.umask(0o27)
    LIBC.syscall(251, 1, 0, 2 << 13 | 6)  # ioprio_set
    resource.setrlimit(resource.RLIMIT_NOFILE, (500, 600))
    signal.signal(signal.SIGHUP, print)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1, signal.SIGUSR2])
    os.kill(os.getpid(), signal.SIGUSR2)
    values = {"oom_score_adj": "7", "coredump_filter": "0x13", "timerslack_ns": "70000"}
    for name, value in {**values, "comm": "subject"}.items():
        with open(f"/proc/self/{name}", "w") as file:
            file.write(value)
    threading.Thread(target=threading.Event().wait, daemon=True).start()


def leave_zombie(end):
    if not (child := os.fork()):
        os.setpgid(0, 0)
        end()
    os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT)
    return child


def open_savable():
    fds = {
        "stdout": 1,
        "file": os.open("/etc/passwd", os.O_RDONLY),
        "directory": os.open("/usr", os.O_RDONLY),
        "null": os.open("/dev/null", os.O_RDWR),
    }
    fds["pipe"], fds["other-pipe"] = os.pipe()
    fds["pair"], fds["other-pair"] = (end.detach() for end in socket.socketpair())
    for name in "pipe", "pair", "stdout":
        if not stat.S_ISCHR(os.fstat(fds[name]).st_mode):
            os.fchmod(fds[name], 0o640)
    fcntl.fcntl(fds["pipe"], fcntl.F_SETPIPE_SZ, 1 << 17)
    return fds


def open_others():
    server = socket.create_server(("127.0.0.1", 0), reuse_port=True)
    deleted, name = tempfile.mkstemp()
    os.unlink(name)
    return {
        "client": socket.create_connection(server.getsockname()).detach(),
        "accepted": server.accept()[0].detach(),
        "listener": server.detach(),
        "udp": socket.socket(type=socket.SOCK_DGRAM).detach(),
        "deleted": deleted,
        "epoll": LIBC.epoll_create1(0),
        "eventfd": os.eventfd(5),
        "memfd": os.memfd_create("memory"),
        "timerfd": LIBC.timerfd_create(1, 0),
        "inotify": LIBC.inotify_init(),
    }


def split(name, text):
    """Yield the values of a file, each with a key."""
    if name == "stat":
        yield from enumerate(text.rpartition(")")[2].split(), 3)
    elif name == "wait_left_ns":
        yield from zip(("time", "call"), text.split(), strict=True)
    elif name == "children":
        yield "", sorted(text.split())
    elif name in {"maps", "smaps"}:
        # The first mappings are the program's; the interpreter maps more memory as it works.
        lines = [line for line in text.splitlines() if re.match(r"\w+-\w+ |VmFlags", line)]
        yield from enumerate(lines[:4])
    elif re.match(r"[\w-]+:\s", text):
        yield from (line.partition(":")[::2] for line in text.splitlines())
    else:
        yield "", text


def walk(path, key, names):
    """Yield the keys and values below a directory; `names` replaces numbers of descriptors."""
    for name in sorted(set(os.listdir(path)) - OF_THE_NODE - NOT_TEXT - {"map_files"}):
        one = f"{path}/{name}"
        if key.endswith(("/fd", "/fdinfo")):
            if name not in names:
                continue
            name = names[name]  # noqa: PLW2901 - the name in the keys
        status = os.lstat(one)
        yield f"{key}/{name} owner", [status.st_uid, status.st_gid, status.st_mode]
        try:
            if os.path.islink(one):
                yield f"{key}/{name}", os.readlink(one)
            elif os.path.isdir(one):
                yield from walk(one, f"{key}/{name}", names)
            else:
                with open(one, errors="replace") as file:
                    parts = split(name, file.read())
                    yield from ((f"{key}/{name} {part}".strip(), value) for part, value in parts)
        except OSError as error:
            yield f"{key}/{name}", error.strerror


def ask_about(child):
    def read_stat():
        with open(f"/proc/{child}/stat") as file:
            fields = file.read().rpartition(")")[2].split()
        return fields[:4], fields[19]

    calls = {
        "waitid": lambda: os.waitid(os.P_PID, child, os.WEXITED | os.WNOWAIT | os.WNOHANG),
        "getpgid": lambda: os.getpgid(child),
        "getsid": lambda: os.getsid(child),
        "kill": lambda: os.kill(child, 0),
        "killpg": lambda: os.killpg(child, signal.SIGTERM),
        "pidfd_open": lambda: os.close(os.pidfd_open(child)),
        "stat": read_stat,
    }
    for name, call in calls.items():
        try:
            yield name, call()
        except OSError as error:
            yield name, error.strerror


def bind_again(listener):
    """Return the address that a second socket gets; SO_REUSEPORT needs the same owner."""
    with socket.socket(fileno=os.dup(listener)) as first, socket.socket() as second:
        second.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        with contextlib.suppress(OSError):
            second.bind(first.getsockname())
        return second.getsockname()


def look(fds, zombies):
    seen = {f"child {pid} {name}": value for pid in zombies for name, value in ask_about(pid)}
    seen |= walk("/proc/self", "", {str(fd): name for name, fd in fds.items()})
    for name, fd in fds.items():
        status = os.fstat(fd)
        seen |= {f"fstat {name} {field}": getattr(status, f"st_{field}") for field in STATUS}
    with socket.socket(fileno=os.dup(fds["pair"])) as end:
        seen["peer"] = struct.unpack("3i", end.getsockopt(1, socket.SO_PEERCRED, 12))
    seen["pipe size"] = fcntl.fcntl(fds["pipe"], fcntl.F_GETPIPE_SZ)
    seen["second listener"] = "listener" in fds and bind_again(fds["listener"])
    seen["I/O priority"] = LIBC.syscall(252, 1, 0)
    return seen | {"pid": os.getpid(), "parent": os.getppid(), "session": os.getsid(0)}


children = [leave_zombie(end) for end in (lambda: os._exit(200), lambda: signal.raise_signal(15))]
change_attributes()
opened = open_savable() | ({} if sys.argv[1:] else open_others())
for number in itertools.count():
    with open("partial", "w") as output:
        json.dump(look(opened, children), output)
    os.rename("partial", str(number))
    signal.sigwait([signal.SIGUSR1])

# SPDX-License-Identifier: GPL-2.0-or-later
"""Makes the file calls that its input names, one JSON list a line, and prints each result.

A result has nothing that may differ between two runs, such as an inode's number or the time.
"""

import collections
import ctypes
import errno
import fcntl
import itertools
import json
import math
import mmap
import os
import signal
import stat
import struct
import sys
import termios
import threading
import time
import zlib

LIBC = ctypes.CDLL(None, use_errno=True)
ROOT, LINKS = os.open("/", os.O_RDONLY), os.open("/proc/self/fd", os.O_RDONLY)
AT_FDCWD, GETFLAGS, SETFLAGS = -100, 0x80086601, 0x40086602
SYS_FCNTL = "72"
FLOCK = struct.Struct("hhqqi4x")
FILES = "/a/f", "/a/b/f", "/c/f", "/f"
DIRECTORIES = "/a", "/a/b", "/c"
FDS = 10, 11, 12, 13
KINDS = {"RD": fcntl.F_RDLCK, "WR": fcntl.F_WRLCK, "UN": fcntl.F_UNLCK}
THREADS, RESULTS = [], []


def checked(result):
    if result < 0:
        raise OSError(ctypes.get_errno(), "")


def aligned(size, byte=0):
    memory = mmap.mmap(-1, size)
    memory.write(bytes([byte]) * size)
    return memory


def put(name, data=b"x"):
    with open(name, "wb") as file:
        file.write(data)


def enter(top):
    os.closerange(FDS[0], FDS[-1] + 1)
    os.fchdir(ROOT)
    os.chroot(".")
    os.makedirs(top, exist_ok=True)
    os.chroot(top)
    os.chdir("/")


def populate():
    for name in DIRECTORIES:
        os.mkdir(name)
    for name in FILES:
        put(name, name.encode() * 2000)
    for name in (*DIRECTORIES, *FILES):
        os.utime(name, (5000, 5000))


def settle():
    """Have the whole tree in the cache, and some of it open."""
    os.chdir("/a/b")
    modes = os.O_RDWR, os.O_RDWR | os.O_APPEND, os.O_RDONLY, os.O_RDONLY
    for fd, name, mode in zip(FDS, ("f", "/f", "/a", "/c"), modes, strict=True):
        open_as(fd, name, mode)
    return list_tree()


def open_as(fd, name, flags):
    opened = os.open(name, flags, 0o666)
    os.dup2(opened, fd)
    os.close(opened)


def describe(file):
    one = os.stat(file) if isinstance(file, int) else os.lstat(file)
    times = [int(at) if at < 10**6 else "now" for at in (one.st_atime, one.st_mtime)]
    owner = one.st_uid, one.st_gid
    return stat.filemode(one.st_mode), owner, one.st_nlink, one.st_size, one.st_rdev, times


def list_tree():
    """Describe all files, and take the flags off that would keep them."""
    found = {}
    for top, _, files in os.walk("/"):
        for name in (top, *(os.path.join(top, file) for file in files)):
            found[name] = [describe(name)]
            if found[name][0][0][0] in "-d":
                fd = os.open(name, os.O_RDONLY)
                found[name] += [attempt(read, fd), get_flags(fd), os.listxattr(fd)]
                if get_flags(fd):
                    set_flags(fd, 0)
                os.close(fd)
    return found


def read(fd):
    memory = aligned(1 << 16)
    return os.preadv(fd, [memory], 0), zlib.crc32(memory)


def get_flags(fd):
    return struct.unpack("l", fcntl.ioctl(fd, GETFLAGS, bytes(8)))[0]


def set_flags(fd, flags):
    fcntl.ioctl(fd, SETFLAGS, struct.pack("l", flags))


def lock(fd, command, kind, whence):
    """Of a conflicting lock, only l_whence is certain: there may be several such locks."""
    found = FLOCK.unpack(fcntl.fcntl(fd, command, FLOCK.pack(kind, whence, 0, 10, 0)))
    return found if found[0] == fcntl.F_UNLCK else found[1]


def call_fcntl(fd, command, kind, start, size):
    """Python's own function would hide EINTR."""
    record = ctypes.create_string_buffer(FLOCK.pack(KINDS[kind], os.SEEK_SET, start, size, 0))
    checked(LIBC.fcntl(fd, getattr(fcntl, f"F_{command}"), record))
    return FLOCK.unpack_from(record)


def lock_range(fd, command, kind, start, size=1):
    call_fcntl(fd, command, kind, start, size)


def lock_many(fd, count):
    for number in range(count):
        lock_range(fd, "SETLK", "WR", 2 * number)


def count_packets():
    with open("/sys/class/net/vec0/statistics/tx_packets") as file:
        return int(file.read())


def lock_anew(name, count):
    """Return how many packets the node has sent meanwhile."""
    before = count_packets()
    for _ in range(count):
        with open(name, "r+b", buffering=0) as file:
            fcntl.lockf(file, fcntl.LOCK_EX)
    return count_packets() - before


def find_lock(fd, command, kind, start, size=1):
    found, _, *place = call_fcntl(fd, command, kind, start, size)
    return next(name for name, number in KINDS.items() if number == found), *place


def map_locks(fd):
    questions = ("GETLK", "WR"), ("OFD_GETLK", "WR"), ("OFD_GETLK", "UN")
    return [[find_lock(fd, *one, start)[0] for start in range(10)] for one in questions]


def find_conflicts(fd):
    """Return questions of F_GETLK that meet a lock, each with the answer."""
    found = []
    for kind, start in itertools.product(("RD", "WR"), range(0, 10, 2)):
        its_kind, first, size, pid = find_lock(fd, "GETLK", kind, start, 3)
        if its_kind != "UN":
            end = first + size if size else math.inf
            found.append([(kind, start, start + 3), (its_kind, first, end, pid)])
    return found


def list_locks(fd):
    """Return a file's locks in this kernel's table: kind, start, end and PID."""
    with open(os.open("proc/locks", os.O_RDONLY, dir_fd=ROOT)) as file:
        rows = [line.split()[-5:] for line in file if f":{os.fstat(fd).st_ino} " in line]
    kinds = {"READ": "RD", "WRITE": "WR"}
    return [
        (kinds[kind], int(first), math.inf if last == "EOF" else int(last) + 1, int(pid))
        for kind, pid, _, first, last in rows
    ]


def in_thread(name, *args):
    """Return when the call waits in fcntl, or has ended."""
    thread = threading.Thread(
        target=lambda: RESULTS.append(attempt(CALLS[name], *args)), daemon=True
    )
    THREADS.append(thread)
    thread.start()
    while thread.is_alive() and attempt(name_call, thread) != SYS_FCNTL:
        time.sleep(0.01)


def name_call(thread):
    with open(f"/proc/self/task/{thread.native_id}/syscall") as file:
        return file.read().split()[0]


def signal_thread(number):
    signal.signal(signal.SIGUSR1, lambda *_: None)
    signal.pthread_kill(THREADS[number].ident, signal.SIGUSR1)


def store(fd):
    with mmap.mmap(fd, 1) as memory:
        memory[0] ^= 1


def name_directory(fd):
    name = os.readlink(str(fd), dir_fd=LINKS)
    return stat.S_ISDIR(os.fstat(fd).st_mode) and (name.endswith(" (deleted)") or name)


def replace(own):
    put(own)
    os.rename(own, "f")


def shuttle(there, back):
    os.rename(there, back)
    os.rename(back, there)


def interrupt():
    signal.signal(signal.SIGALRM, lambda *_: None)
    signal.setitimer(signal.ITIMER_REAL, 0.002, 0.002)


def repeat(seconds, name, *args):
    found, end = collections.Counter(), time.monotonic() + seconds
    while time.monotonic() < end:
        found[str(attempt(CALLS[name], *args))] += 1
    return found


def count_records(name, size):
    with open(name, "rb") as file:
        return sum(one == one[:1] * size for one in iter(lambda: file.read(size), b""))


PLAIN = "chdir chmod chown getcwd getpid link lseek mkdir readlink rmdir symlink truncate unlink"
OWN = (
    enter,
    populate,
    settle,
    open_as,
    describe,
    list_tree,
    read,
    get_flags,
    set_flags,
    lock,
    lock_range,
    lock_many,
    lock_anew,
    find_lock,
    map_locks,
    find_conflicts,
    list_locks,
    in_thread,
    signal_thread,
    store,
    name_directory,
    replace,
    shuttle,
    interrupt,
    repeat,
    count_records,
)
CALLS = {
    **{name: getattr(os, name) for name in PLAIN.split()},
    **{one.__name__: one for one in OWN},
    "let_move": lambda: os.close(LINKS),
    "results": lambda: RESULTS,
    "inode": lambda fd: os.fstat(fd).st_ino,
    "is_removed": lambda: not os.stat(".").st_nlink,
    "rename": lambda old, new, flags: checked(
        LIBC.renameat2(AT_FDCWD, old.encode(), AT_FDCWD, new.encode(), flags)
    ),
    "mknod": lambda name: os.mknod(name, stat.S_IFCHR | 0o666, os.makedev(1, 3)),
    "listdir": lambda file: sorted(os.listdir(file)),
    "utime": lambda file, at: os.utime(file, at and (at, at)),
    "setxattr": lambda file: os.setxattr(file, "user.a", b"b"),
    "removexattr": lambda file: os.removexattr(file, "user.a"),
    "write": lambda fd, size, byte: os.write(fd, aligned(size, byte)),
    "fallocate": lambda fd, mode, size: checked(LIBC.fallocate(fd, mode, 0, size)),
    "copy": lambda fd, to: os.copy_file_range(fd, to, 30000, 0, 0),
    "sendfile": lambda fd, to: os.sendfile(to, fd, 0, 30000),
    "unread": lambda fd: fcntl.ioctl(fd, termios.FIONREAD, bytes(4)).hex(),
    "setfl": lambda fd, flags: fcntl.fcntl(fd, fcntl.F_SETFL, flags),
    "flock": lambda fd, how: fcntl.flock(fd, how | fcntl.LOCK_NB),
}


def attempt(call, *args):
    try:
        return call(*args)
    except OSError as error:
        return errno.errorcode[error.errno]
    except ValueError as error:
        return str(error)


def become(user):
    if user != os.geteuid():  # the C library interrupts all threads for a change
        os.seteuid(0)
        os.setegid(user)
        os.seteuid(user)


os.umask(0)
os.setgroups([])
for line in sys.stdin:
    user, called, *arguments = json.loads(line)
    become(user)
    print(json.dumps(attempt(CALLS[called], *arguments)), flush=True)
    become(0)

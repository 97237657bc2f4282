# SPDX-License-Identifier: GPL-2.0-or-later
"""Tries each call that ssid or the I/O proxy carries out for a process of another node.

    permissions.py targets       as root: prints the targets, which last until the input ends
    permissions.py calls JSON    prints the result of each call on each target

No call changes a target for good, so that each node and each caller finds the same targets.
"""

import ctypes
import errno
import json
import os
import socket
import struct
import sys
import time
import types

USER, OTHER = 1000, 1001
IPC_CREAT, IPC_NOWAIT, IPC_RMID, IPC_SET, IPC_STAT = 0o1000, 0o4000, 0, 1, 2
PR_SET_DUMPABLE, PR_SET_KEEPCAPS = 4, 8
RLIMIT_CORE, CORE = 4, struct.pack("QQ", 0, 1000)
QUEUED = bytes(8) + b"\xff" * 4 + bytes(116)
BEST_EFFORT, REALTIME = 2 << 13, 1 << 13

libc = ctypes.CDLL(None, use_errno=True)
libc.syscall.restype = ctypes.c_long


def call(*arguments):
    result = libc.syscall(*(ctypes.c_long(one) if type(one) is int else one for one in arguments))
    if result == -1:
        raise OSError(ctypes.get_errno(), "")
    return result


def room():
    return ctypes.create_string_buffer(256)


def attributes(nice):
    return struct.pack("IIQiIQQQ", 48, 0, 0, nice, 0, 0, 0, 0)


def set_status(number, *before):
    """Make an IPC_SET that changes nothing."""

    def attempt(identifier):
        call(number, identifier, *before, IPC_STAT, status := room())
        call(number, identifier, *before, IPC_SET, status)

    return attempt


def read(path):
    with open(path, "rb") as file:
        file.read()


def connect(path):
    with socket.socket(socket.AF_UNIX) as line:
        line.connect(path)


# The first word of a name is the system call. A second call undoes the first.
CALLS = {
    "kill": lambda t: call(62, t.pid, 0),
    "kill of a group": lambda t: call(62, -t.pid, 0),
    "tkill": lambda t: call(200, t.pid, 0),
    "tgkill": lambda t: call(234, t.pid, t.pid, 0),
    "rt_sigqueueinfo": lambda t: call(129, t.pid, 0, QUEUED),
    "rt_tgsigqueueinfo": lambda t: call(297, t.pid, t.pid, 0, QUEUED),
    "pidfd_open": lambda t: os.close(os.pidfd_open(t.pid)),
    "pidfd_send_signal": lambda t: call(424, os.pidfd_open(t.pid), 0, None, 0),
    "getpgid": lambda t: os.getpgid(t.pid),
    "getsid": lambda t: os.getsid(t.pid),
    "getpriority": lambda t: call(140, 0, t.pid),
    "setpriority": lambda t: call(141, 0, t.pid, 0),
    "setpriority of a group": lambda t: call(141, 1, t.pid, 0),
    "setpriority lower": lambda t: (call(141, 0, t.pid, -1), call(141, 0, t.pid, 0)),
    "sched_getparam": lambda t: os.sched_getparam(t.pid),
    "sched_setparam": lambda t: call(142, t.pid, bytes(4)),
    "sched_getscheduler": lambda t: os.sched_getscheduler(t.pid),
    "sched_setscheduler": lambda t: call(144, t.pid, 0, bytes(4)),
    "sched_setscheduler realtime": lambda t: (
        call(144, t.pid, os.SCHED_RR, struct.pack("i", 1)),
        call(144, t.pid, 0, bytes(4)),
    ),
    "sched_getaffinity": lambda t: os.sched_getaffinity(t.pid),
    "sched_setaffinity": lambda t: os.sched_setaffinity(t.pid, os.sched_getaffinity(t.pid)),
    "sched_getattr": lambda t: call(315, t.pid, room(), 48, 0),
    "sched_setattr": lambda t: call(314, t.pid, attributes(0), 0),
    "sched_setattr lower": lambda t: [call(314, t.pid, attributes(one), 0) for one in (-1, 0)],
    "ioprio_get": lambda t: call(252, 1, t.pid),
    "ioprio_set": lambda t: call(251, 1, t.pid, BEST_EFFORT),
    "ioprio_set realtime": lambda t: [call(251, 1, t.pid, one) for one in (REALTIME, BEST_EFFORT)],
    "prlimit64": lambda t: call(302, t.pid, RLIMIT_CORE, CORE, room()),
    "prlimit64 higher": lambda t: [
        call(302, t.pid, RLIMIT_CORE, one, None) for one in (struct.pack("QQ", 0, 2000), CORE)
    ],
    "semget": lambda t: call(64, t.pid, 0, 0o600),
    "semop": lambda t: call(65, t.sem, bytes(6), 1),
    "semtimedop": lambda t: call(220, t.sem, bytes(6), 1, None),
    "semctl": lambda t: set_status(66, 0)(t.sem),
    "msgget": lambda t: call(68, t.pid, 0o600),
    "msgsnd": lambda t: call(69, t.msg, struct.pack("q", 1), 0, IPC_NOWAIT),
    "msgrcv": lambda t: call(70, t.msg, room(), 8, 2, IPC_NOWAIT),
    "msgctl": lambda t: set_status(71)(t.msg),
    "shmget": lambda t: call(29, t.pid, 0, 0o600),
    "shmat": lambda t: call(67, call(30, t.shm, None, 0)),
    "shmctl": lambda t: set_status(31)(t.shm),
    "mq_open": lambda t: os.close(call(240, t.name.encode(), os.O_RDWR, 0, None)),
    "connect": lambda t: connect(f"/tmp/{t.name}"),
    "open of a device": lambda t: read(f"/devfs/{t.node}/{t.name}"),
    "read of environ": lambda t: read(f"/proc/{t.pid}/environ"),
    "read of maps": lambda t: read(f"/proc/{t.pid}/maps"),
    "read of limits": lambda t: read(f"/proc/{t.pid}/limits"),
    "read of fdinfo": lambda t: read(f"/proc/{t.pid}/fdinfo/0"),
    "readlink of exe": lambda t: os.readlink(f"/proc/{t.pid}/exe"),
    "readlink of a descriptor": lambda t: os.readlink(f"/proc/{t.pid}/fd/0"),
}

TARGETS = {
    "the user's": (USER, 1, 0),
    "not dumpable": (USER, 0, 0),
    "with a capability": (USER, 1, 1),
    "another user's": (OTHER, 1, 0),
    "root's": (0, 1, 0),
}
"""The user, whether the process is dumpable, and whether it keeps root's capabilities."""


def start_process(uid, dumpable, keeps):
    done, ready = os.pipe()
    if pid := os.fork():
        os.close(ready)
        os.read(done, 1)
        return pid
    os.setsid()
    call(302, 0, RLIMIT_CORE, CORE, None)
    libc.prctl(PR_SET_KEEPCAPS, keeps, 0, 0, 0)
    os.setgroups([])
    os.setresgid(uid, uid, uid)
    os.setresuid(uid, uid, uid)
    libc.prctl(PR_SET_DUMPABLE, dumpable, 0, 0, 0)
    for fd in range(3):
        os.dup2(os.open("/dev/null", os.O_RDWR), fd)
    os.closerange(3, 100)
    time.sleep(10_000)
    os._exit(0)


def make_objects(pid, uid, server):
    name, node = f"permissions.{pid}", os.uname().nodename
    os.mknod(f"/dev/{name}", 0o20600, os.makedev(1, 3))
    os.chown(f"/dev/{name}", uid, uid)
    os.seteuid(uid)
    server.bind(f"/tmp/{name}")
    os.chmod(f"/tmp/{name}", 0o600)
    server.listen(100)
    os.close(call(240, name.encode(), os.O_RDWR | os.O_CREAT, 0o600, None))
    flags = IPC_CREAT | 0o600
    made = {"sem": call(64, pid, 1, flags), "msg": call(68, pid, flags)}
    made["shm"] = call(29, pid, 4096, flags)
    os.seteuid(0)
    return {"pid": pid, "name": name, "node": node, **made}


def remove(target):
    os.kill(target.pid, 9)
    call(66, target.sem, 0, IPC_RMID)
    call(71, target.msg, IPC_RMID, None)
    call(31, target.shm, IPC_RMID, None)
    call(241, target.name.encode())
    os.unlink(f"/tmp/{target.name}")
    os.unlink(f"/dev/{target.name}")


def serve_targets():
    pids = {kind: start_process(*how) for kind, how in TARGETS.items()}
    servers = {kind: socket.socket(socket.AF_UNIX) for kind in TARGETS}
    made = {kind: make_objects(pid, TARGETS[kind][0], servers[kind]) for kind, pid in pids.items()}
    print(json.dumps(made), flush=True)
    sys.stdin.read()
    for target in made.values():
        remove(types.SimpleNamespace(**target))


def attempt(name, target):
    try:
        CALLS[name](types.SimpleNamespace(**target))
    except OSError as error:
        return errno.errorcode[error.errno]
    return "ok"


if __name__ == "__main__":
    if sys.argv[1] == "targets":
        serve_targets()
    else:
        targets = json.loads(sys.argv[2]).items()
        results = {f"{name}: {kind}": attempt(name, one) for name in CALLS for kind, one in targets}
        print(json.dumps(results))

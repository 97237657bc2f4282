# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a function and sanitized C programs as root of fresh namespaces, apart from the host.

The sandbox has its own users, PIDs, mounts, IPC objects and network. Its root is a tmpfs with the
host's /usr, read-only. Under root, its users are unprivileged users of the host.
"""

from __future__ import annotations

import codecs
import ctypes
import fcntl
import gc
import json
import os
import pwd
import signal
import socket
import struct
import subprocess
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NoReturn

import pytest

from ssi.host.build import native
from support.tree import find_tool

TIMEOUT_S = 60.0
USER = 1
"""The only user and group in a sandbox besides root."""

_NAMESPACES = {"user": 1 << 28, "pid": 1 << 29, "mnt": 1 << 17, "ipc": 1 << 27, "net": 1 << 30}
_NOBODY = 65533  # and the next ID
_BIND, _RECURSIVE, _PRIVATE, _DETACH = 0x1000, 0x4000, 0x40000, 2
_PIVOT_ROOT, _MOUNT_SETATTR, _AT_RECURSIVE, _SIOCSIFFLAGS = 155, 442, 0x8000, 0x8914
_SET_DEATH_SIGNAL, _SET_DUMPABLE = 1, 4
_AT_FDCWD = -100

# gcc's shared UBSan ignores log_path. Its ASan may clash with the address of a PIE.
_SANITIZE = (
    "-O1",
    "-g",
    "-U_FORTIFY_SOURCE",
    "-fsanitize=address,undefined",
    "-fno-sanitize-recover=all",
    "-static-libasan",
    "-static-libubsan",
    "-no-pie",
)

# Reports go to files, because the programs' children close their standard error.
_ENVIRONMENT = {
    "PATH": "/usr/bin",
    "ASAN_OPTIONS": "log_path=/reports/asan:detect_leaks=0:handle_abort=1",
    "UBSAN_OPTIONS": "log_path=/reports/ubsan:print_stacktrace=1",
}


def compile_sanitized(
    sources: Sequence[Path], output: Path, *flags: str, libraries: Sequence[str] = ()
) -> Path:
    """Compile a program with ASan and UBSan."""
    native.compile_program(sources, output, (*_SANITIZE, *flags), libraries=libraries)
    return output


def call_libc(name: str, *args: object) -> int:
    """Call a function of the C library, or raise OSError."""
    result = getattr(ctypes.CDLL(None, use_errno=True), name)(*args)
    if result < 0:
        raise OSError(ctypes.get_errno(), f"{name}: {os.strerror(ctypes.get_errno())}")
    return result


def start(*argv: str, stdin: int | None = None) -> subprocess.Popen[bytes]:
    """Start a program inside the sandbox; the program ends with the sandbox."""
    assert os.getpid() == 1, "only for functions that run_confined() calls"
    return subprocess.Popen(argv, env=_ENVIRONMENT, stdin=stdin)


def run_confined(program: Path, function: Callable[[], object]) -> None:
    """Call `function` as PID 1 of a new sandbox, which has `program` in its root directory.

    An exception or a sanitizer's report fails the test. A host without user namespaces skips it.
    """
    ours, theirs = socket.socketpair()
    child = os.fork()
    if not child:
        _run_child(theirs, program, function)
    theirs.close()
    try:
        with ours, ours.makefile("rb") as answers:
            refusal = answers.readline().decode().strip() or _map_users(child)
            if refusal:
                pytest.skip(f"a sandbox needs user namespaces and subordinate IDs: {refusal}")
            ours.send(b"\n")
            places, failure = json.loads(answers.read())
    finally:
        os.kill(child, signal.SIGKILL)
        os.waitpid(child, 0)
    if failure:
        pytest.fail("".join(traceback.format_list(places)) + failure, pytrace=False)


def _map_users(pid: int) -> str:
    """Give the child's namespace its two users and groups; return the reason of a failure."""
    try:
        for kind, own in (("uid", os.getuid()), ("gid", os.getgid())):
            if not os.getuid():
                Path(f"/proc/{pid}/{kind}_map").write_text(f"0 {_NOBODY} 2")
                continue
            names = {str(os.getuid()), pwd.getpwuid(os.getuid()).pw_name}
            ranges = [line.split(":") for line in Path(f"/etc/sub{kind}").read_text().split()]
            first = next(fields[1] for fields in ranges if fields[0] in names)
            program = find_tool(f"new{kind}map", "uidmap")
            argv = [program, str(pid), "0", str(own), "1", str(USER), first, "1"]
            subprocess.run(argv, check=True)
    except KeyError, StopIteration:
        return "this user has no subordinate IDs"
    except (OSError, subprocess.CalledProcessError) as error:
        return str(error)
    return ""


def _list_namespaces() -> set[Path]:
    return {Path("/proc/self/ns", name).readlink() for name in _NAMESPACES}


_OF_HOST = _list_namespaces()


def _run_child(parent: socket.socket, program: Path, function: Callable[[], object]) -> NoReturn:
    try:
        gc.disable()  # a finalizer of pytest's objects would close a reused descriptor
        binary = program.read_bytes()
        os.closerange(3, parent.fileno())
        os.closerange(parent.fileno() + 1, os.sysconf("SC_OPEN_MAX"))
        call_libc("unshare", sum(_NAMESPACES.values()))
        parent.send(b"\n")
        if parent.recv(1):
            os.setgroups([])
            os.setresgid(0, 0, 0)
            os.setresuid(0, 0, 0)
            call_libc("prctl", _SET_DUMPABLE, ctypes.c_ulong(1))
            call_libc("prctl", _SET_DEATH_SIGNAL, ctypes.c_ulong(signal.SIGKILL))
            if os.fork():
                os.wait()
            else:
                parent.sendall(json.dumps(_run_init(program.name, binary, function)).encode())
    except OSError as error:
        parent.send(f"{error}\n".encode())
    finally:
        os._exit(0)


def _run_init(name: str, binary: bytes, function: Callable[[], object]) -> tuple[object, str]:
    """Return the places of a traceback and the text of the failure, if any."""
    places, failure = [], ""
    try:
        call_libc("prctl", _SET_DEATH_SIGNAL, ctypes.c_ulong(signal.SIGKILL))
        assert not _list_namespaces() & _OF_HOST
        codecs.lookup("idna")  # getaddrinfo() needs it, and Python's library may be outside /usr
        _enter_root()
        Path(name).write_bytes(binary)
        Path(name).chmod(0o755)
        socket.setdefaulttimeout(TIMEOUT_S)
        function()
    except (Exception, pytest.fail.Exception) as error:
        frames = traceback.walk_tb(error.__traceback__)
        places = [(one.f_code.co_filename, at, one.f_code.co_name, None) for one, at in frames]
        failure = f"{type(error).__name__}: {error}\n"
    reports = [f"{path}:\n{path.read_text()}" for path in Path("/reports").glob("*san.*")]
    return places, failure + "".join(reports)


def _mount(source: str, target: str, kind: str = "", flags: int = 0, options: str = "") -> None:
    Path(target).mkdir(parents=True, exist_ok=True)
    names = (source.encode(), target.encode(), kind.encode())
    call_libc("mount", *names, ctypes.c_ulong(flags), options.encode())


def _enter_root() -> None:
    os.setpgid(0, 0)  # kill(0) crosses PID namespaces
    os.umask(0)
    _mount("", "/", flags=_RECURSIVE | _PRIVATE)
    _mount("root", "/mnt", "tmpfs", options="size=256m")
    os.chdir("/mnt")
    _mount("/usr", "usr", flags=_BIND | _RECURSIVE)
    read_only = struct.pack("4Q", 1, 0, 0, 0)
    call_libc(
        "syscall",
        _MOUNT_SETATTR,
        _AT_FDCWD,
        b"usr",
        _AT_RECURSIVE,
        read_only,
        ctypes.c_size_t(len(read_only)),
    )
    _mount("proc", "proc", "proc")
    _mount("dev", "dev", "tmpfs", options="size=1m")
    _mount("pts", "dev/pts", "devpts", options="ptmxmode=666,max=64")
    for name in ("bin", "lib", "lib64"):
        Path(name).symlink_to(f"usr/{name}")
    Path("reports").mkdir()
    call_libc("syscall", _PIVOT_ROOT, b".", b".")
    call_libc("umount2", b".", _DETACH)
    os.chdir("/")
    log = os.open("/reports/output", os.O_RDWR | os.O_CREAT | os.O_APPEND)
    for fd in range(3):
        os.dup2(log, fd)
    with socket.socket() as any_socket:
        fcntl.ioctl(any_socket, _SIOCSIFFLAGS, struct.pack("16sH22x", b"lo", 1))

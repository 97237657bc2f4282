# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a build's tools without a shell, and makes sure that none of their processes survives.

If a tool is missing, the error says which package to install.
"""

from __future__ import annotations

import contextlib
import dataclasses
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

from ssi.common.errors import BuildError
from ssi.common.wire import Value
from ssi.host.build.plan import HostError, full_disk, held_locks
from ssi.host.paths import cache_dir, name_directories, using_directories
from ssi.host.processes import group_members, reap_group

PACKAGES = {
    "ar": "binutils",
    "apt-cache": "apt",
    "apt-config": "apt",
    "apt-get": "apt",
    "bc": "bc",
    "bison": "bison",
    "dpkg-deb": "dpkg",
    "flex": "flex",
    "gcc": "gcc",
    "ld": "binutils",
    "make": "make",
    "mmdebstrap": "mmdebstrap",
    "patch": "patch",
    "perl": "perl",
    "strip": "binutils",
    "tar": "tar",
    "xz": "xz-utils",
    "dpkg-buildpackage": "dpkg-dev",
    "dh": "debhelper",
    "depmod": "kmod",
}
"""The Debian package that provides each tool."""

POLITE_S = 10.0
TAIL_LINES = 12
FULL = "No space left on device"


def system_path() -> str:
    """Return the PATH for tools: a normal user's often lacks the sbin directories."""
    return os.environ.get("PATH", "") + ":/usr/local/sbin:/usr/sbin:/sbin:/usr/bin:/bin"


def find_tool(name: str) -> str | None:
    """Return the path of the tool `name`, None when it is not installed."""
    return shutil.which(name, path=system_path())


def require_tools(*names: str) -> None:
    """Raise HostError if tools are missing; the error lists them and their packages."""
    missing = [name for name in names if not find_tool(name)]
    if missing:
        packages = sorted({PACKAGES.get(name, name) for name in missing})
        raise HostError(
            f"not installed: {', '.join(missing)}", hint=f"apt-get install {' '.join(packages)}"
        )


def _end(process: subprocess.Popen[str]) -> None:
    """Terminate the process group of `process`; send SIGINT first, so that tools can clean up."""
    deadline = time.monotonic() + POLITE_S
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGKILL):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, number)
        while group_members(process.pid):
            if number != signal.SIGKILL and time.monotonic() > deadline:
                break
            process.poll()
            reap_group(process.pid)
            time.sleep(0.01)  # the kernel does not report the end of a group
    process.wait()


class Command(Value):
    """A tool's command line, working directory, extra variables and log file."""

    argv: Sequence[str | Path]
    cwd: Path | None = None
    env: Mapping[str, str] = dataclasses.field(default_factory=dict)
    log: Path | None = None


class Beside(threading.Thread):
    """Runs `work` in a thread during a `with` block. An error or Ctrl-C there stops its tools."""

    def __init__(self, work: Callable[[], None]) -> None:
        super().__init__(daemon=True)
        self._work = work
        self._directories = name_directories()
        self._error: BaseException | None = None
        self._ended = threading.Event()  # after Ctrl-C in join(), the thread would seem finished
        self.is_cancelled = False
        self.tool: subprocess.Popen[str] | None = None

    def run(self) -> None:
        try:
            with using_directories(self._directories):
                self._work()
        except BaseException as error:
            self._error = error
        finally:
            self._ended.set()

    def __enter__(self) -> None:
        self.start()

    def __exit__(self, kind: object, *_: object) -> None:
        try:
            if kind is None:
                self._ended.wait()
        finally:
            self.is_cancelled = True
            if self.tool and self.tool.returncode is None:
                _end(self.tool)
            self.join(POLITE_S)  # the thread may wait for the lock of another build
        if kind is None and self._error:
            raise self._error


def _note_start(process: subprocess.Popen[str]) -> None:
    if isinstance(thread := threading.current_thread(), Beside):
        thread.tool = process
        _check_cancelled()


def _check_cancelled() -> None:
    if isinstance(thread := threading.current_thread(), Beside) and thread.is_cancelled:
        raise KeyboardInterrupt


def run(command: Command, hear: Callable[[str], None] = lambda _: None) -> str:
    """Run `command`, passing each line of output to `hear`; return the whole output.

    Raises BuildError with the last lines of output when the command fails.
    """
    argv = [os.fspath(word) for word in command.argv]
    if "/" not in argv[0]:
        require_tools(argv[0])
    environment = {**os.environ, "LC_ALL": "C.UTF-8", "PATH": system_path(), **command.env}
    lines: list[str] = []
    with (command.log or Path(os.devnull)).open("w", errors="replace") as log:
        process = subprocess.Popen(
            argv,
            cwd=command.cwd,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            pass_fds=held_locks.get(),
            start_new_session=True,
        )
        assert process.stdout
        try:
            _note_start(process)
            for line in process.stdout:
                lines.append(line)
                log.write(line)
                hear(line.rstrip("\n"))
            process.wait()
        finally:
            # Leave only when the process group is empty, on Ctrl-C and errors too.
            if process.returncode is None or group_members(process.pid):
                _end(process)
            process.stdout.close()
    _check_cancelled()  # if another thread has killed the tool, its status means nothing
    if process.returncode:
        raise _failure(Path(argv[0]).name, process.returncode, lines, command.log)
    return "".join(lines)


def _failure(name: str, status: int, lines: Sequence[str], log: Path | None) -> BuildError:
    if any(FULL in line for line in lines[-200:]):
        return full_disk(cache_dir())
    how = f"was killed by signal {-status}" if status < 0 else f"failed with status {status}"
    tail = "".join(f"\n  {line.rstrip()}" for line in lines[-TAIL_LINES:])
    hint = f"the full output is in {log}" if log else None
    return BuildError(f"{name} {how}{':' if tail else ''}{tail}", hint=hint)

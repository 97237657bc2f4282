# SPDX-License-Identifier: GPL-2.0-or-later
"""An ssh session that runs our code on a remote host, which needs nothing but Python."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import io
import shlex
import socket
import tempfile
import zipfile
from collections.abc import AsyncIterator
from typing import IO

from ssi.common.errors import SsiError
from ssi.common.textfile import make_printable
from ssi.common.wire import Value
from ssi.host.paths import TOP
from ssi.host.processes import send_kill
from ssi.host.remote.messages import GREETING, PIECE_BYTES
from ssi.host.syscalls import MFD_CLOEXEC, SYS_MEMFD_CREATE

LOGIN_S = 60
END_S = 5

LISTENING = b"\0ssi\0"
"""The loader's first output. Until then, a shell started by .bashrc may be reading our input."""

OPTIONS = (
    "-T",
    "-x",
    "-a",
    "-oBatchMode=yes",
    "-oConnectTimeout=20",
    "-oServerAliveInterval=10",
    # The user's settings for a login shell would disturb a session that carries frames.
    "-oClearAllForwardings=yes",
    "-oRemoteCommand=none",
    "-oControlMaster=no",
    "-oCompression=no",
)

SOURCES = (
    "*.py",
    "common/*.py",
    "host/*.py",
    "host/remote/*.py",
    "host/net/*.py",
    "host/nodes/*.py",
    "host/qemu/*.py",
    "host/replay/*.py",
    "host/uml/*.py",
    "host/build/__init__.py",
    "host/build/digest.py",
    "host/build/native.py",
)

# One line without an exclamation mark, for any login shell and any Python. An old python3 executes
# a newer python3.N. The ctypes call is that of ssi.host.syscalls.
LOADER = (
    "import ctypes, os, shutil, sys; "
    'newer = filter(None, (shutil.which("python3.%d" % minor) for minor in range(11, 30))); '
    'os.uname()[::4] == ("Linux", "x86_64") or sys.exit("ssi needs Linux on x86_64"); '
    'words = open("/proc/self/cmdline", "rb").read().split(bytes(1))[1:-1]; '
    "sys.version_info >= (3, 11) or [os.execv(one, [one] + words) for one in newer] "
    'or sys.exit("ssi needs Python 3.11 or later"); '
    f'fd = ctypes.CDLL(None).syscall({SYS_MEMFD_CREATE}, b"ssi", {MFD_CLOEXEC}); '
    f"os.write(1, bytes({list(LISTENING)})); "
    "os.write(fd, sys.stdin.buffer.read(int(sys.argv.pop(1)))); "
    'sys.path.insert(0, "/proc/self/fd/%d" % fd); from ssi.host.remote.main import main; main()'
)


@functools.cache
def pack_sources() -> bytes:
    """Return the agent's modules as a zip file."""
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w", zipfile.ZIP_DEFLATED) as archive:
        for pattern in SOURCES:
            for path in (TOP / "src/ssi").glob(pattern):
                archive.writestr(str(path.relative_to(TOP / "src")), path.read_bytes())
    return packed.getvalue()


class Session(Value):
    """A running ssh process and its streams."""

    process: asyncio.subprocess.Process
    stream: socket.socket
    """The remote program's input and output."""
    errors: IO[bytes]

    async def explain_end(self) -> str:
        """Wait briefly for the exit; return the last error line of ssh or the remote program."""
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.process.wait(), END_S)
        self.errors.seek(0)
        lines = self.errors.read().decode(errors="replace").strip().splitlines()
        return make_printable(lines[-1][:300]) if lines else "the agent has exited"


@contextlib.asynccontextmanager
async def log_in(host: str, *arguments: str) -> AsyncIterator[Session]:
    """Run ssi.host.remote.main on `host` during the block; raises SsiError."""
    command = shlex.join(["python3", "-ISc", LOADER, str(len(pack_sources())), *arguments])
    ours, theirs = socket.socketpair()
    with ours, theirs, tempfile.TemporaryFile() as errors:
        try:
            process = await asyncio.create_subprocess_exec(
                "ssh",
                *OPTIONS,
                "--",
                host,
                command,
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=errors,
                start_new_session=True,
            )
        except FileNotFoundError as error:
            raise SsiError("ssh is not installed", hint="apt-get install openssh-client") from error
        theirs.close()
        session = Session(process, ours, errors)
        try:
            await _load(session, host)
            yield session
        finally:
            if process.returncode is None:
                send_kill(process.pid)
            await process.wait()


async def _wait_said(session: Session, word: bytes) -> None:
    loop, heard = asyncio.get_running_loop(), b""
    while not heard.endswith(word):  # the bytes after the word are for another reader
        if len(heard) > PIECE_BYTES or not (byte := await loop.sock_recv(session.stream, 1)):
            raise EOFError
        heard += byte


async def _load(session: Session, host: str) -> None:
    hint = f"`ssh {host} python3 -V` must work without a prompt, and print version 3.11 or later"
    session.stream.setblocking(False)
    try:
        async with asyncio.timeout(LOGIN_S):
            await _wait_said(session, LISTENING)
            await asyncio.get_running_loop().sock_sendall(session.stream, pack_sources())
            await _wait_said(session, GREETING)
    except TimeoutError as error:
        raise SsiError(f"no answer for {LOGIN_S} s", hint=hint) from error
    except (OSError, EOFError) as error:
        raise SsiError(await session.explain_end(), hint=hint) from error

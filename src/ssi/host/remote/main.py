# SPDX-License-Identifier: GPL-2.0-or-later
"""The program that ssh runs on a remote host: the agent, or the process that holds the trunk."""

from __future__ import annotations

import asyncio
import os
import signal
import socket
import sys
import tempfile
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.common.line import open_pipes
from ssi.host.capacity import raise_file_limit
from ssi.host.paths import make_own, runtime_dir
from ssi.host.processes import become_subreaper, end_descendants
from ssi.host.remote.agent import Agent
from ssi.host.remote.messages import GREETING


async def _obey(directory: Path) -> None:
    os.write(1, GREETING)
    async with asyncio.TaskGroup() as group:
        await Agent(await open_pipes(0, 1), directory, group).run()
        os._exit(0)


def _run_agent(directory: Path) -> None:
    try:
        become_subreaper()
        raise_file_limit()
        asyncio.run(_obey(directory))
    except ExceptionGroup as errors:
        first = errors.exceptions[0]
        os.write(2, f"{first if isinstance(first, SsiError) else repr(first)}\n".encode())
    finally:
        os._exit(1)


def _guard_agent() -> None:
    """Run the agent in a child, and act as its cleanup process, so that no node outlives it."""
    make_own(runtime_dir(), "XDG_RUNTIME_DIR")
    become_subreaper()
    with tempfile.TemporaryDirectory(dir=runtime_dir(), prefix="agent-") as directory:
        if not (agent := os.fork()):
            _run_agent(Path(directory))
        for number in signal.SIGTERM, signal.SIGHUP, signal.SIGINT:
            signal.signal(number, lambda *_: os.kill(agent, signal.SIGKILL))
        os.waitid(os.P_PID, agent, os.WEXITED | os.WNOWAIT)
        end_descendants()


def _hold_trunk(path: str) -> None:
    """Pass this session's input and output to the agent's switch; wait while the agent runs."""
    with socket.socket(socket.AF_UNIX) as agent:
        try:
            agent.connect(path)
        except OSError as error:
            raise SsiError(
                "the second ssh session cannot reach the agent that the first session started"
            ) from error
        socket.send_fds(agent, [b"\n"], [0, 1])
        if agent.recv(1):
            os.write(1, GREETING)
            agent.recv(1)


def main() -> None:
    """Run the agent, or hold the trunk if the agent's socket is given as the argument."""
    try:
        if sys.argv[1:]:
            _hold_trunk(sys.argv[1])
        else:
            _guard_agent()
    except (SsiError, OSError) as error:
        sys.exit(str(error))

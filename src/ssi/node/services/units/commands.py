# SPDX-License-Identifier: GPL-2.0-or-later
"""Starts a unit's commands with their file descriptors, and the logger for their output."""

from __future__ import annotations

import contextlib
import dataclasses
import os
import secrets
from collections.abc import Mapping, Sequence

from ssi.common.tools import UNIT_LOGGER
from ssi.node.base import cgroups
from ssi.node.base.marks import Mark
from ssi.node.base.smallfiles import closing_fd
from ssi.node.process.service.supervision import ServiceProcess, ServiceSupervisor
from ssi.node.services.engine.rules import ExecLine
from ssi.node.services.engine.runner import PREFIX
from ssi.node.services.units import execution, resources
from ssi.node.services.units.unit import Unit
from ssi.node.userland.inside import in_userland
from ssi.node.userland.launcher import Program

LOGGER = f"{PREFIX}log."

Sockets = Sequence[tuple[str, int]]
"""The descriptors that a service gets from socket units, with their names."""


class UnitCommands:
    """Starts the commands of one unit. The logger is the launcher's job, so it outlives ssid."""

    def __init__(self, supervisor: ServiceSupervisor) -> None:
        self._supervisor = supervisor
        self._log = -1

    def close(self) -> None:
        """Close the log pipe, so that the logger exits with the last of the unit's processes."""
        if self._log >= 0:
            os.close(self._log)
        self._log = -1

    async def _open_log(self, unit: Unit, null: int) -> int:
        if self._log < 0:
            program = Program([UNIT_LOGGER, unit.tag], {})
            reading, self._log = os.pipe()
            try:
                key = LOGGER + secrets.token_hex(8)
                await self._supervisor.start(key, program, [reading, null, null])
            finally:
                os.close(reading)
        return self._log

    async def run_helper(self, key: str, unit: Unit, program: Program) -> None:
        """Run a program as root to completion, with the unit's log; raises OSError, SsiError."""
        with closing_fd(await in_userland(lambda: os.open(os.devnull, os.O_RDWR))) as null:
            log = await self._open_log(unit, null)
            process = await self._supervisor.start(key, program, [null, log, log])
        await self._supervisor.wait(process)

    async def start(
        self,
        key: str,
        unit: Unit,
        command: ExecLine,
        mark: Mark,
        variables: Mapping[str, str],
        sockets: Sockets | None,
    ) -> ServiceProcess:
        """Start a command; `sockets` is None unless it is ExecStart=. Raises OSError, SsiError."""
        fds = [fd for _, fd in sockets or ()]
        is_inetd = bool(fds) and unit.one("StandardInput") == "socket"
        if sockets and not is_inetd:
            names = ":".join(name for name, _ in sockets)
            variables = {**variables, "LISTEN_FDS": str(len(fds)), "LISTEN_FDNAMES": names}
        output = unit.one("StandardOutput", "socket" if is_inetd else "journal")
        errors = unit.one("StandardError", "inherit")
        # Two open files would each have a position, and overwrite each other.
        values = output, "inherit" if errors == output else errors
        with contextlib.ExitStack() as stack:

            def prepare() -> tuple[Program, list[int | None]]:
                program = execution.make_program(
                    unit, command, variables, is_start=sockets is not None
                )
                opened = [
                    os.open(os.devnull, os.O_RDWR),
                    *(execution.open_output(unit, one) for one in values),
                ]
                for fd in filter(None, opened):
                    stack.callback(os.close, fd)
                return program, opened

            program, (null, *files) = await in_userland(prepare)
            assert null is not None
            standard = [fds[0] if is_inetd else null]
            for value, file in zip(values, files, strict=True):
                if is_inetd and value == "socket":
                    standard.append(fds[0])
                elif value == "inherit" and (is_inetd or len(standard) > 1):
                    standard.append(standard[-1])
                else:
                    standard.append(file or await self._open_log(unit, null))
            given = standard if is_inetd else standard + fds
            if unit.kind == "service":
                cgroup = cgroups.make(unit.name, resources.read_limits(unit))
                program = dataclasses.replace(program, cgroup=cgroup)
            return await self._supervisor.start(
                key, program, given, mark, execution.read_limits(unit)
            )

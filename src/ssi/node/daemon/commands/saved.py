# SPDX-License-Identifier: GPL-2.0-or-later
"""The node commands `checkpoint` and `restart`, which save a process to a file and resume it.

The file is accessed with the caller's rights: the calling program opens it at ssid's request
(native/bin/checkpoint.c, native/bin/restart.c), and reports the results.
"""

from __future__ import annotations

import asyncio
import dataclasses
import errno
import functools
import os
import struct
from collections.abc import Collection

from ssi.common import wire
from ssi.common.errors import ProtocolError, SsiError, UsageError
from ssi.node.daemon.commands.command import CommandParser, Invocation, command, parse_pid
from ssi.node.daemon.commands.migrate import write_obstacles
from ssi.node.migration.checkpoint import saved as files
from ssi.node.migration.checkpoint.restarts import check_file
from ssi.node.migration.checkpoint.saved import SavedProcess, Source
from ssi.node.migration.checkpoint.saves import ListSaveObstacles, Save, Taken
from ssi.node.process.files.processset import Scope
from ssi.node.userland.local import LocalRequest, Output

PIECE = 2**20
_RESULT = struct.Struct("<I")
_PAUSE = (
    "before the process continues, print one line of JSON for each file that it can write, then an "
    "empty line, and wait for a line of input"
)


def _add_checkpoint_arguments(parser: CommandParser) -> None:
    parser.usage = (
        "checkpoint [-k] [-t] [--locks] [--pause] PID FILE\n"
        "       checkpoint --check [-t] [--locks] PID"
    )
    parser.add_argument(
        "-k", "--kill", action="store_true", help="kill the process after it has been saved"
    )
    parser.add_argument(
        "-t",
        "--tree",
        dest="scope",
        action="store_const",
        const=Scope.TREE,
        default=Scope.PROCESS,
        help="also save the descendants of the process",
    )
    parser.add_argument(
        "--check",
        action="store_true",
        help="do not save; list the reasons why the process cannot be saved",
    )
    parser.add_argument(
        "--locks",
        action="store_true",
        help="also save file locks, which `restart` then acquires again",
    )
    parser.add_argument(
        "--pause",
        action="store_true",
        help=f"{_PAUSE}; with -k, wait again when FILE is complete, before killing the process",
    )
    parser.add_argument("pid", metavar="PID", help="a process on any node")
    parser.add_argument(
        "file",
        metavar="FILE",
        nargs="?",
        help="the checkpoint to write; the path is opened on the node on which this command runs",
    )


@command(
    "checkpoint",
    "Save a process with its memory, threads and file descriptors to FILE, from which `restart` "
    "can resume it. The original process keeps running. FILE appears only when it is complete.",
    _add_checkpoint_arguments,
)
async def _checkpoint(call: Invocation) -> int:
    options, request, output = call.options, call.request, call.output
    pid, caller = parse_pid(options.pid), request.read_caller()
    if options.check:
        found = await call.space.saves.ask(
            ListSaveObstacles(pid, caller, options.scope, options.locks)
        )
        return await write_obstacles(output, pid, found, "be saved")
    if not options.file:
        raise UsageError("no FILE was given", hint="checkpoint --help")
    await _order(request, output, f"open {options.file}")
    save = Save(pid, caller, options.kill or options.pause, options.scope, options.locks)
    async with call.space.saves.take(save) as taken:
        ends_early = options.pause and not options.kill
        if options.pause:
            size = sum(path.stat().st_size for path in taken.directory.iterdir())
            await _order(request, output, f"room {size}")
            await _pause(request, output, taken.saved)
        if ends_early:
            await taken.end(kill=False)
        await _write(taken, request, output)
        await _order(request, output, "keep")
        if options.pause and options.kill:
            await _order(request, output, "pause")
        if not ends_early:
            await taken.end(kill=options.kill)
    return 0


def _add_restart_arguments(parser: CommandParser) -> None:
    parser.add_argument(
        "--check",
        action="store_true",
        help="do not resume the process; only check FILE and the files that the process needs",
    )
    parser.add_argument(
        "--restored",
        metavar="PATH",
        action="append",
        default=[],
        help="accept the file at PATH although it is a copy, such as one from a backup, and not "
        "the inode that the process had; with --check, do not check PATH",
    )
    parser.add_argument("--pause", action="store_true", help=_PAUSE)
    parser.add_argument("file", metavar="FILE", help="a file that `checkpoint` has written")


@command(
    "restart",
    "Resume a process that `checkpoint` has saved. The process runs on this node with its "
    "original PID, as a child of this command, and uses this terminal in place of the saved one. "
    "`restart` waits for the process and exits with its status.",
    _add_restart_arguments,
)
async def _restart(call: Invocation) -> int:
    options, request, output = call.options, call.request, call.output

    async def start(pid: int, move: str) -> int:
        output.order(f"start {pid} {move}".encode())
        return await _receive_result(request)

    output.order(os.fsencode(f"open {options.file}"))
    restored = set(options.restored)
    pause = functools.partial(_pause, request, output) if options.pause else None
    source = Source(request.inbox.receive_input)
    try:
        if options.check:
            await _check(call, source, restored)
        else:
            await call.space.restarts.restart(source, request.read_caller(), start, restored, pause)
    except SsiError as error:
        await output.error(f"restart: {options.file}: {error}\n")
        if error.hint:
            await output.error(f"restart: hint: {error.hint}\n")
        return error.exit_status
    return 0


async def _check(call: Invocation, source: Source, restored: Collection[str]) -> None:
    """Check a checkpoint file. If it is valid but cannot be restarted here and now, only warn."""
    caller = call.request.read_caller()
    saved = await check_file(source, caller, restored)
    try:
        await call.space.restarts.check_node(saved, caller)
    except SsiError as error:
        warning = (
            f"{call.options.file} is valid, but cannot be restarted on this node at present: "
            f"{error}"
        )
        await call.output.error(f"restart: {warning}\n")


async def _write(taken: Taken, request: LocalRequest, output: Output) -> None:
    """Write a saved process's header and images to the caller."""
    key = await asyncio.to_thread(files.read_key)
    images = await asyncio.to_thread(files.digest_images, taken.directory)
    head = files.render_head(dataclasses.replace(taken.saved, images=images), key)
    await _order(request, output, f"room {len(head) + sum(image.size for image in images)}")
    await output.write(head)
    for image in images:
        with (taken.directory / image.name).open("rb") as file:
            while data := file.read(PIECE):
                await output.write(data)


async def _pause(request: LocalRequest, output: Output, saved: SavedProcess) -> None:
    """List the files that the frozen processes can write, and wait for the caller's reply."""
    found: dict[str, tuple[bool, bool]] = {}
    for belongings in saved.members.values():
        mapped = {file for _, _, file in belongings.mappings}
        for file in (one for one in belongings.list_named() if one.writable):
            appends, is_mapped = found.get(file.path, (True, False))
            found[file.path] = appends and file.appends, is_mapped or file in mapped
    for path, (appends, is_mapped) in found.items():
        line = wire.encode({"path": path, "appends": appends, "is_mapped": is_mapped})
        output.order(b"show " + line.rstrip())
    await _order(request, output, "pause")


async def _order(request: LocalRequest, output: Output, words: str) -> None:
    """Ask the caller to act on its file; on failure the caller itself prints the reason."""
    output.order(os.fsencode(words))
    if failure := await _receive_result(request):
        raise SsiError(f"{words}: {os.strerror(failure)}")


async def _receive_result(request: LocalRequest) -> int:
    report = await request.inbox.receive_report()
    if len(report) != _RESULT.size:
        raise ProtocolError(f"a report of {len(report)} bytes")
    failure: int = _RESULT.unpack(report)[0]
    return failure if failure == 0 or failure in errno.errorcode else errno.EIO

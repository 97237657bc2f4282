# SPDX-License-Identifier: GPL-2.0-or-later
"""The command `longjob`, which creates, shows, stops and resumes long jobs.

The job itself runs under the job runner (runner.py), which keepalive starts.
"""

from __future__ import annotations

import argparse
import dataclasses
import json
import os
import shlex
import shutil
import signal
import sys
import time
from pathlib import Path

from ssi.common import wire
from ssi.common.durations import SECOND_US, parse_duration_us
from ssi.common.errors import SsiError, UsageError
from ssi.longjob.directory import Job, JobDirectory, store, sync_path
from ssi.longjob.stdin import Input

POLL_S = 1.0
LOG_LINES = 10

_ACTIONS = {
    "status": "show the job's state, the time of its last checkpoint, and the end of its log",
    "wait": "wait until the job ends, and exit with its status",
    "stop": "save the job and stop it; a job that cannot be saved keeps running",
    "resume": "resume a job that was stopped or has failed",
}


def make_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="longjob",
        usage="longjob [--every TIME] [--own FILE]... [--append FILE] DIRECTORY COMMAND...\n"
        "       longjob --status [--json] | --wait | --stop [--force] | --resume DIRECTORY",
        description="Run COMMAND in the background, and save it and its descendants to a "
        "checkpoint at regular intervals. If its node is lost or the cluster "
        "restarts, the job resumes from its last checkpoint, and the files that it "
        "has changed are restored to their state at that checkpoint. The job reads "
        "the standard input of longjob, unless that is a terminal. Its output goes to "
        "DIRECTORY/output.",
        allow_abbrev=False,
    )
    parser.add_argument(
        "--every",
        metavar="TIME",
        help="the interval between checkpoints, such as 30s or 2h (default: 10m)",
    )
    parser.add_argument(
        "--own",
        metavar="FILE",
        action="append",
        default=[],
        help="declare that only the job appends to FILE; when the job resumes, FILE is truncated "
        "to its size at the checkpoint",
    )
    parser.add_argument(
        "--append",
        metavar="FILE",
        help="also append the job's output to FILE, which other processes may append to as well; "
        "lines are not repeated when the job resumes",
    )
    actions = parser.add_mutually_exclusive_group()
    for name, text in _ACTIONS.items():
        actions.add_argument(
            f"--{name}", dest="action", action="store_const", const=name, help=text
        )
    parser.add_argument("--json", action="store_true", help="with --status: print JSON")
    parser.add_argument(
        "--force",
        action="store_true",
        help="with --stop: stop the job even if it cannot be saved, and lose the work since its "
        "last checkpoint",
    )
    parser.add_argument(
        "directory",
        metavar="DIRECTORY",
        help="the directory for the job's checkpoints, output and log; for a new job, it must be "
        "empty or not exist",
    )
    parser.add_argument("command", metavar="COMMAND", nargs=argparse.REMAINDER)
    return parser


def _measure(path: Path) -> int:
    """Return the size of a file to which the job can append; a missing file is made."""
    if path.exists() and not path.is_file():
        raise UsageError(f"{path} is not a regular file")
    with path.open("ab") as file:
        return file.tell()


def _read_environment() -> dict[str, str]:
    """Return the caller's variables: Python has added to `os.environ`."""
    words = os.fsdecode(Path("/proc/self/environ").read_bytes()).split("\0")
    return {name: value for name, sign, value in (one.partition("=") for one in words) if sign}


def _describe_job(directory: JobDirectory, options: argparse.Namespace) -> Job:
    every = "10m" if options.every is None else options.every
    every_us = parse_duration_us(every, ("s", "m", "h", "d"), digits=(4, 3))
    if every_us is None or every_us < SECOND_US:
        raise UsageError(
            f"--every {every}: the interval must be at least one second, such as 30s, 10m or 2h"
        )
    if not options.command:
        raise UsageError("no command was given", hint="longjob --help")
    if not shutil.which(options.command[0]):
        raise UsageError(
            f"{options.command[0]}: command not found",
            hint="the options of longjob must come before DIRECTORY",
        )
    own = {os.fspath(Path(name).resolve()): _measure(Path(name)) for name in options.own}
    own[os.fspath(directory.output)] = 0
    shared = os.fspath(Path(options.append).resolve()) if options.append else ""
    if shared in own:
        raise UsageError(
            f"--append {options.append}: the file cannot also be an --own file or the job's output"
        )
    if shared:
        _measure(Path(shared))
    # The job's record contains the environment, which may be secret.
    cwd, umask = os.fspath(Path.cwd()), os.umask(0o77)
    every_s = every_us / SECOND_US
    return Job(1, options.command, _read_environment(), cwd, umask, every_s, own, shared)


def _begin(directory: JobDirectory, options: argparse.Namespace) -> None:
    path = directory.path
    if any(map(path.is_relative_to, ("/run", "/dev", "/cluster"))):
        raise UsageError(
            f"{path} would not survive a restart of the cluster; choose a directory outside /run, "
            "/dev and /cluster"
        )
    if _find_state(directory)[0] in {"running", "waiting"}:
        raise SsiError(
            f"a job is already running in {path}", hint=f"`longjob --stop {path}` stops it"
        )
    path.mkdir(parents=True, exist_ok=True)
    if path.stat().st_dev != Path("/").stat().st_dev:
        raise UsageError(
            f"{path} is not on the root file system, where the files of a saved process must be"
        )
    directory.check_private()
    if any(path.iterdir()):
        raise SsiError(f"{path} is not empty", hint="each job needs a directory of its own")
    job = _describe_job(directory, options)
    try:
        job = dataclasses.replace(job, input_offset=Input(directory).take(), has_undo_log=True)
        store(directory.job, wire.encode(job))
        sync_path(path.parent)
        os.umask(job.umask)
        directory.output.touch()
        directory.ask_slot("add")
    except (OSError, SsiError):
        if not directory.ask_slot("show") and not directory.log.exists():
            Input(directory).remove()
            directory.job.unlink(missing_ok=True)
            directory.output.unlink(missing_ok=True)
        raise


def _find_state(directory: JobDirectory) -> tuple[str, object]:
    """Return the job's state, and the node on which it runs."""
    slot = directory.ask_slot("show")
    if slot is None:
        return "stopped" if directory.read_status() is None else "ended", None
    return "running" if slot["node"] else "waiting", slot["node"]


def _describe_state(directory: JobDirectory, *, as_json: bool) -> str:
    (state, node), status = _find_state(directory), directory.read_status()
    saved = next((path.stat().st_mtime for path in directory.list_checkpoints()), None)
    log = directory.log.read_text(errors="replace").splitlines() if directory.log.exists() else []
    if as_json:
        found = {"state": state, "node": node, "status": status, "saved": saved, "log": log}
        return json.dumps(found)
    detail = f" on node{node}" if node else "" if status is None else f" with status {status}"
    lines = [f"{shlex.join(directory.read_job().argv)}: {state}{detail}"]
    if status is None:
        when = time.strftime("%F %T", time.localtime(saved)) if saved else "none yet"
        lines.append(f"last checkpoint: {when}")
    return "\n".join([*lines, *log[-LOG_LINES:]])


def _wait(directory: JobDirectory) -> int:
    while (state := _find_state(directory)[0]) in {"running", "waiting"}:
        time.sleep(POLL_S)
    if state != "ended":
        raise SsiError(
            f"the job has {state}", hint=f"`longjob --status {directory.path}` shows its log"
        )
    return directory.read_status() or 0


def _stop(directory: JobDirectory, *, force: bool) -> None:
    if answer := directory.ask_slot("stop"):
        reason = f"the job cannot be saved: {answer['refusal']}"
        if not force:
            raise SsiError(
                f"{reason}; it keeps running",
                hint="--force stops the job anyway, and loses the work since its last checkpoint",
            )
        directory.ask_slot("kill")
        sys.stderr.write(f"longjob: {reason}; the work since its last checkpoint is lost\n")


def _resume(directory: JobDirectory) -> None:
    directory.read_job(os.geteuid())
    if _find_state(directory)[0] == "ended":
        if not directory.read_status():
            raise SsiError("the job has ended with status 0, so there is nothing to resume")
        directory.status.unlink()
    directory.ask_slot("add")


def _run(options: argparse.Namespace) -> int:
    directory = JobDirectory(Path(options.directory).resolve())
    if options.force and options.action != "stop":
        raise UsageError("--force can only be used with --stop")
    if not options.action:
        _begin(directory, options)
    elif options.command or options.every or options.own or options.append:
        raise UsageError(
            f"--{options.action} accepts only DIRECTORY, which must be the last argument"
        )
    elif not directory.job.exists() and not directory.ask_slot("show"):
        raise SsiError(f"there is no job in {directory.path}")
    elif options.action == "status":
        sys.stdout.buffer.write(
            os.fsencode(_describe_state(directory, as_json=options.json) + "\n")
        )
    elif options.action == "wait":
        return _wait(directory)
    elif options.action == "stop":
        _stop(directory, force=options.force)
    else:
        _resume(directory)
    return 0


def main() -> int:
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    signal.signal(signal.SIGPIPE, signal.SIG_DFL)
    try:
        return _run(make_parser().parse_args())
    except SsiError as error:
        sys.stderr.write(f"longjob: {error}\n")
        if error.hint:
            sys.stderr.write(f"longjob: hint: {error.hint}\n")
        return error.exit_status
    except OSError as error:
        sys.stderr.write(f"longjob: {error.filename or 'error'}: {error.strerror}\n")
        return 1


if __name__ == "__main__":
    sys.exit(main())

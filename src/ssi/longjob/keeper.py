# SPDX-License-Identifier: GPL-2.0-or-later
"""keeper DIRECTORY: starts or resumes a long job, and saves it until it ends.

keepalive runs the keeper once in the cluster, and first ends all that a former keeper has left.
The keeper may die at any step, so it learns all from the directory. A checkpoint gets its name only
when the job's files are on the disk too. SIGTERM asks for a last checkpoint, as in a drain.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Mapping
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.longjob import output
from ssi.longjob.directory import JobDirectory, store, sync_path

CHECKPOINT, RESTART = "/usr/bin/checkpoint", "/usr/bin/restart"

HEAD = "/bin/sh", "-c", 'trap : HUP INT TERM; (exec "$@"); exit $?', "longjob"
"""The first process of the family. It adopts orphans, which a checkpoint would miss, and keeps the
job's own files open, so that each checkpoint has their sizes."""

AGAIN_S = 10.0
"""The first wait after a failed checkpoint: many obstacles pass."""

_PR_SET_CHILD_SUBREAPER = 36


class Refused(SsiError):
    """ssid has answered that a job cannot be saved, or that a checkpoint is void."""


def _call(*argv: str | Path) -> None:
    # A session of its own: keepalive's SIGTERM is for the keeper's whole group.
    done = subprocess.run(argv, capture_output=True, check=False, start_new_session=True)
    if done.returncode:
        reason = os.fsdecode(done.stderr).strip().partition(": ")[2]
        raise (Refused if done.returncode == 1 else SsiError)(reason or f"{argv[0]} was killed")


def _adopt_orphans() -> None:
    ctypes.CDLL(None).prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)


class Keeper:
    """One job on this node. The methods raise OSError and SsiError."""

    def __init__(self, directory: JobDirectory) -> None:
        directory.check_private()
        self._directory = directory
        self._job = directory.read_job(os.geteuid())
        self._head = 0
        self._failure = ""
        """Why the last checkpoint has failed."""
        self._stop, wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(wake)
        signal.signal(signal.SIGTERM, lambda *_: None)
        os.umask(self._job.umask)

    def run(self) -> None:
        """Return when the job has ended, or has been stopped."""
        directory = self._directory
        if directory.read_status() is None:
            status = self._follow(self._resume() or self._start())
            if status is None:
                return
            self._store_status(status)
        # The user may remove the cause of a failure, and resume the job.
        for checkpoint in () if directory.read_status() else directory.list_checkpoints():
            checkpoint.unlink()
        if self._job.shared:
            output.publish(directory, Path(self._job.shared))
        directory.ask_slot("forget")

    def _store_status(self, status: int) -> None:
        """Wait for room on a full disk: the next keeper would run the job again."""
        os.sync()
        self._directory.report(f"ended with status {status}")
        while True:
            try:
                store(self._directory.status, b"%d\n" % status)
            except OSError as error:
                is_full = error.errno in {errno.ENOSPC, errno.EDQUOT}
                if not is_full or select.select([self._stop], [], [], AGAIN_S)[0]:
                    raise
            else:
                return

    # -- the start ---------------------------------------------------------------------------------

    def _find_checkpoint(self) -> Path | None:
        directory = self._directory
        for partial in directory.path.glob(f"{directory.fresh.name}*"):
            partial.unlink()
        for checkpoint in directory.list_checkpoints():
            try:
                _call(RESTART, "--check", checkpoint)
            except Refused as error:
                directory.report(f"a checkpoint is void: {error}")
                checkpoint.replace(f"{checkpoint}.void")
            else:
                return checkpoint
        return None

    def _cut_back(self, sizes: Mapping[str, int]) -> None:
        directory = self._directory
        size = sizes.get(os.fspath(directory.output))
        if size is not None and output.unpublish(directory, size):
            directory.report(f"{self._job.shared} will get lines twice")
        output.cut_back(sizes, directory.undone)

    def _resume(self) -> subprocess.Popen[bytes] | None:
        directory, own = self._directory, self._job.own
        if (checkpoint := self._find_checkpoint()) is None:
            return None
        head = output.read_head(checkpoint)
        saved = time.strftime("%F %T", time.localtime(checkpoint.stat().st_mtime))
        directory.report(f"resuming from the checkpoint of {saved}")
        for path, size in head.appended.items():
            if path not in own and output.has_grown(path, size):
                directory.report(f"{path} may get lines twice, as --own does not name it")
        sizes = {path: size for path, size in head.appended.items() if path in own}
        self._cut_back(sizes)
        self._head = head.pid
        argv = [RESTART, os.fspath(checkpoint)]
        return subprocess.Popen(argv, stderr=subprocess.PIPE, start_new_session=True)

    def _start(self) -> subprocess.Popen[bytes]:
        directory, job = self._directory, self._job
        directory.report("starting from the beginning")
        self._cut_back(job.own)
        with contextlib.ExitStack() as stack:
            fds = {path: stack.enter_context(Path(path).open("ab")).fileno() for path in job.own}
            standard = fds.pop(os.fspath(directory.output))
            child = subprocess.Popen(
                [*HEAD, *job.argv],
                stdout=standard,
                stderr=standard,
                pass_fds=list(fds.values()),
                cwd=job.cwd,
                env=job.environment,
                start_new_session=True,
                preexec_fn=_adopt_orphans,  # noqa: PLW1509 - the keeper has no threads
            )
        self._head = child.pid
        return child

    # -- while the job runs ------------------------------------------------------------------------

    def _follow(self, child: subprocess.Popen[bytes]) -> int | None:
        """Return the job's exit status; None if the keeper was stopped."""
        ended, every_s = os.pidfd_open(child.pid), self._job.every_s
        wait_s, again_s = every_s, AGAIN_S
        while not (events := select.select([ended, self._stop], [], [], wait_s)[0]):
            if self._try_to_save(child):
                wait_s, again_s = every_s, AGAIN_S
            else:
                wait_s, again_s = min(every_s, again_s), min(every_s, 2 * again_s)
        if ended not in events:
            return self._stop_job(child)
        if complaint := child.communicate()[1]:
            raise SsiError(os.fsdecode(complaint).strip())
        if child.returncode < 0:
            raise SsiError("the job's first process was killed")
        # A node that goes down may have signalled the job, too.
        return None if child.returncode and self._stop in events else child.returncode

    def _stop_job(self, child: subprocess.Popen[bytes]) -> int | None:
        if self._try_to_save(child, "--kill"):
            self._directory.report("saved and stopped")
        elif child.poll() == 0:
            return 0
        else:
            self._directory.report("stopped; the work since the last checkpoint will be repeated")
        # At SIGTERM, the job might remove files that its checkpoint needs.
        with contextlib.suppress(ProcessLookupError):
            os.killpg(child.pid, signal.SIGKILL)
        return None

    def _try_to_save(self, child: subprocess.Popen[bytes], *options: str) -> bool:
        directory, before = self._directory, self._failure
        try:
            # A `restart` that is about to fail has found a stranger with that PID.
            if os.getsid(self._head) != child.pid:
                return False
            self._save(*options)
        except ProcessLookupError:
            return False
        except (OSError, SsiError) as error:
            directory.fresh.unlink(missing_ok=True)
            self._failure = str(error)
            if self._failure != before and (options or child.poll() is None):
                kept = "; the one before is kept" if directory.list_checkpoints() else ""
                directory.report(f"no checkpoint: {error}{kept}")
            return False
        self._failure = ""
        if before:
            directory.report("checkpoints work again")
        self._publish()
        return True

    def _save(self, *options: str) -> None:
        directory = self._directory
        _call(CHECKPOINT, "--tree", *options, str(self._head), directory.fresh)
        os.sync()
        _call(RESTART, "--check", directory.fresh)
        if directory.newest.exists():
            directory.newest.replace(directory.previous)
        directory.fresh.replace(directory.newest)
        sync_path(directory.path)

    def _publish(self) -> None:
        directory, shared = self._directory, self._job.shared
        try:
            if shared and directory.previous.exists():
                sizes = output.read_head(directory.previous).appended
                output.publish(directory, Path(shared), sizes.get(os.fspath(directory.output), 0))
        except OSError as error:
            directory.report(f"{shared} gets no output for now: {error.strerror}")


def main() -> int:
    """After a failure, keepalive tries the next node, until the user stops the job."""
    directory = JobDirectory(Path(sys.argv[1]))
    try:
        if directory.job.exists():
            Keeper(directory).run()
        else:
            directory.ask_slot("forget")
    except (OSError, SsiError) as error:
        directory.report(f"cannot go on here: {error}")
        return os.EX_TEMPFAIL
    return 0


if __name__ == "__main__":
    sys.exit(main())

# SPDX-License-Identifier: GPL-2.0-or-later
"""runner DIRECTORY: the job runner, which starts or resumes a long job and checkpoints it.

keepalive runs one job runner per job in the cluster, and first kills all processes that a former
runner has left. The runner may die at any step, so it keeps all its state in the directory. A
checkpoint gets its final name only when the job's files are on disk too.

SIGURG means that ssid has a request (ssi.node.services.keepalive.longjobs), which the runner may
refuse. SIGTERM always terminates the job, after an attempt at a last checkpoint.
"""

from __future__ import annotations

import contextlib
import errno
import os
import select
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from ssi.common.errors import SsiError
from ssi.longjob import checkpoints, output, processes
from ssi.longjob.checkpoints import Child, Head
from ssi.longjob.directory import JobDirectory, store, sync_path
from ssi.longjob.journal import START
from ssi.longjob.recorder import OpenFile
from ssi.longjob.rollback import Rollback, Void
from ssi.longjob.stdin import Input
from ssi.longjob.tracker import KEPT, Tracker

HEAD = 'trap : HUP INT TERM; (exec "$@"); exit $?'
"""The script of the job's first process. It adopts orphans, which a checkpoint would miss, and
keeps the job's own files open, so that each checkpoint has their sizes."""

AGAIN_S = 10.0
"""The first delay after a failed checkpoint. Many causes are temporary."""
FAILURES = 3
"""After this many failures in a row, the undo log is discarded if the job has no checkpoint, or if
the log has a gap. A new start then keeps the job's files.
"""
STOPS_S = 60.0
"""How long a saved job waits for keepalive to stop it, before it resumes."""
MOST_REASON = 500

NO_WATCH = "this kernel cannot report the job's changes to files"


def _list_restored(head: Head, rollback: Rollback | None) -> list[str]:
    return list(filter(rollback.restores, head.paths)) if rollback else []


class JobRunner:
    """The job runner for one job on this node. The methods raise OSError and SsiError."""

    def __init__(self, directory: JobDirectory) -> None:
        directory.check_private()
        self._directory = directory
        self._job = directory.read_job(os.geteuid())
        self._input = Input(directory)
        self._head = 0
        self._failure = ""
        """Why the last checkpoint has failed."""
        self._failures = 0
        self._loss = self._reported_loss = ""
        """Why the undo log has ended."""
        self._is_stopping = False
        self._signals, self._wake = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(self._wake)
        for number in signal.SIGTERM, signal.SIGURG:
            signal.signal(number, lambda *_: None)
        os.umask(self._job.umask)
        processes.adopt_orphans()
        self._tracker = Tracker(directory, self._on_loss, self._wake_up)

    def run(self) -> None:
        """Return when the job has ended, or has been stopped."""
        directory = self._directory
        if directory.read_status() is None:
            status = None
            try:
                status = self._follow(self._resume() or self._start())
            finally:
                if status != 0:
                    processes.kill_all()
                self._tracker.close()
            if status is None:
                return
            self._store_status(status)
        # The user may remove the cause of a failure, and resume the job.
        if not directory.read_status():
            for checkpoint in directory.list_checkpoints():
                checkpoint.unlink()
            shutil.rmtree(directory.changes, ignore_errors=True)
            self._input.remove()
        self._input.abandon()
        if self._job.shared:
            output.publish(directory, Path(self._job.shared))
        directory.ask_slot("forget")
        processes.wait_all()  # they would be killed when the job runner exits

    def _store_status(self, status: int) -> None:
        """Store the status. If the disk is full, wait, or the next runner would repeat the job."""
        os.sync()
        self._directory.report(f"ended with status {status}")
        while True:
            try:
                store(self._directory.status, b"%d\n" % status)
            except OSError as error:
                is_full = error.errno in {errno.ENOSPC, errno.EDQUOT}
                if not is_full or self._wait_for_stop(AGAIN_S):
                    raise
            else:
                return

    def _wait(self, timeout_s: float, *fds: int) -> bool:
        """Wait for a signal, or for one of `fds`; return whether ssid has a request."""
        numbers = b""
        if self._signals in select.select([self._signals, *fds], [], [], max(timeout_s, 0))[0]:
            numbers = os.read(self._signals, 4096)
        self._is_stopping |= signal.SIGTERM in numbers
        return signal.SIGURG in numbers

    def _wait_for_stop(self, timeout_s: float) -> bool:
        until_s = time.monotonic() + timeout_s
        while not self._is_stopping and time.monotonic() < until_s:
            self._wait(until_s - time.monotonic())
        return self._is_stopping

    # -- the start ---------------------------------------------------------------------------------

    def _plan_rollback(self, signature: str) -> Rollback:
        journal = self._tracker.journal
        if not (chain := journal.find_chain(signature)):
            raise Void("the job's changes to files since the checkpoint were not recorded")
        return Rollback(chain, journal.read_deadline_ns(), self._job.own)

    def _check(self, checkpoint: Path) -> tuple[Head, Rollback | None]:
        """Raise Void unless the job can resume. This changes no file."""
        head = checkpoints.read_head(checkpoint)
        has_log = self._job.has_undo_log or self._directory.changes.exists()
        rollback = self._plan_rollback(head.signature) if has_log else None
        checkpoints.check(checkpoint, _list_restored(head, rollback))
        if rollback:
            rollback.check_unchanged(head.read_only)
        return head, rollback

    def _roll_back(self, rollback: Rollback | None, sizes: Mapping[str, int]) -> None:
        """Restore the job's files, and truncate its own files to `sizes`."""
        directory = self._directory
        size = sizes.get(os.fspath(directory.output))
        if rollback:
            rollback.check_locks()
        if size is not None and output.unpublish(directory, size):
            directory.report(f"{self._job.shared} will contain some lines twice")
        if rollback:
            self._tracker.open(rollback.copied)
            rollback.run()
            for path in rollback.list_shared():
                directory.report(
                    f"{path} may contain some lines twice, because other processes also append "
                    "to it"
                )
        output.cut_back(sizes, directory.undone)

    def _resume(self) -> Child | None:
        directory = self._directory
        for partial in directory.path.glob(f"{directory.fresh.name}*"):
            partial.unlink()
        for checkpoint in directory.list_checkpoints():
            try:
                head, rollback = self._check(checkpoint)
            except Void as error:
                directory.report(f"a checkpoint is invalid: {error}")
                checkpoint.replace(f"{checkpoint}.void")
            else:
                return self._resume_from(checkpoint, head, rollback)
        return None

    def _resume_from(self, checkpoint: Path, head: Head, rollback: Rollback | None) -> Child:
        directory = self._directory
        saved = time.strftime("%F %T", time.localtime(checkpoint.stat().st_mtime))
        directory.report(f"resuming from the checkpoint of {saved}")
        if not rollback:
            directory.report("an earlier release saved the job, so its files are not restored")
        own = {path: size for path, size in head.appended.items() if path in self._job.own}
        self._roll_back(rollback, own)
        # Nothing has watched the files that only an older checkpoint needs.
        checkpoint.replace(directory.newest)
        directory.previous.unlink(missing_ok=True)
        if rollback:
            self._tracker.journal.keep_last(1)
        self._head = head.pid

        def on_pause(opened: Sequence[OpenFile]) -> None:
            if not rollback:
                self._tracker.open()
            self._begin_log(opened, "" if rollback else head.signature)

        return checkpoints.resume(directory.newest, _list_restored(head, rollback), on_pause)

    def _begin_log(self, opened: Sequence[OpenFile], signature: str) -> None:
        """Begin a segment before the job runs; `signature` identifies its starting state."""
        if self._tracker.sees_changes:
            self._tracker.begin_segment(opened)
            if signature:
                self._tracker.mark(signature)
        else:
            self._tracker.discard()
            self._loss = NO_WATCH

    def _start(self) -> Child:
        directory, job = self._directory, self._job
        has_run, rollback = directory.log.exists(), None
        with contextlib.suppress(Void):
            rollback = self._plan_rollback(START)
        files = "" if rollback or not has_run else ", without restoring the job's files"
        directory.report(f"starting from the beginning{files}")
        self._roll_back(rollback, job.own)
        if not rollback:
            self._tracker.open()
        self._tracker.discard()
        self._begin_log((), START)
        with contextlib.ExitStack() as stack:
            fds = {path: stack.enter_context(Path(path).open("ab")).fileno() for path in job.own}
            stdout = stderr = fds.pop(os.fspath(directory.output))
            stdin, script = subprocess.DEVNULL, HEAD
            if self._input.is_incomplete:
                stdin, stdout = os.pipe()
                stack.callback(os.close, stdin)
                stack.callback(os.close, stdout)
                sender = [sys.executable, "-m", "ssi.longjob.stdin", os.fspath(directory.path)]
                script = f"(cd /; exec {shlex.join(sender)}) & exec >&2; {HEAD}"
            elif self._input.path.exists():
                stdin = stack.enter_context(self._input.path.open("rb")).fileno()
                os.lseek(stdin, job.input_offset, os.SEEK_SET)
            child = subprocess.Popen(
                ["/bin/sh", "-c", script, "longjob", *job.argv],
                stdin=stdin,
                stdout=stdout,
                stderr=stderr,
                pass_fds=list(fds.values()),
                cwd=job.cwd,
                env=job.environment,
                start_new_session=True,
                preexec_fn=processes.adopt_orphans,  # noqa: PLW1509 - it takes no thread's lock
            )
        self._head = child.pid
        return child

    # -- while the job runs ------------------------------------------------------------------------

    def _follow(self, child: Child) -> int | None:
        """Run until the job exits; return its status, or None if the job runner was stopped."""
        ended, every_s = os.pidfd_open(child.pid), self._job.every_s
        due_s, hurried_s = time.monotonic() + every_s, -every_s
        while child.poll() is None:
            # Replace lost checkpoints early, but not repeatedly: each new one may be lost too.
            is_lost = self._report_loss() or self._tracker.has_conflict
            if is_lost and time.monotonic() > hurried_s + every_s:
                hurried_s = time.monotonic()
                due_s = min(due_s, hurried_s + AGAIN_S)
            if self._tracker.has_gap and not self._failures:
                due_s = min(due_s, time.monotonic())
            if self._is_stopping:
                return self._stop_job(child)
            if self._wait(due_s - time.monotonic(), ended) and self._answer(child):
                return None
            if time.monotonic() >= due_s and not self._is_stopping:
                due_s = self._save_regularly(child) + time.monotonic()
        return self._read_status(child)

    def _read_status(self, child: Child) -> int | None:
        self._report_loss()
        if self._input.is_lost:
            self._directory.report("the job's input was cut off before its end; start a new job")
            return os.EX_IOERR
        if child.stderr and (complaint := child.stderr.read()):
            raise SsiError(os.fsdecode(complaint).strip())
        if child.returncode < 0:
            raise SsiError("the job's first process was killed")
        # A node that goes down may have signalled the job, too.
        self._wait(0)
        return None if child.returncode and self._is_stopping else child.returncode

    def _on_loss(self, reason: str) -> None:
        self._loss = reason
        self._wake_up()

    def _wake_up(self) -> None:
        with contextlib.suppress(BlockingIOError):
            os.write(self._wake, b"\0")

    def _report_loss(self) -> bool:
        """Remove the checkpoints if the undo log has ended; return whether it has."""
        reason, self._loss = self._loss, ""
        if reason:
            for checkpoint in self._directory.list_checkpoints():
                checkpoint.unlink()
            if reason != self._reported_loss:
                self._directory.report(
                    f"after a crash, the job would have to start from the beginning: {reason}"
                )
            self._reported_loss = reason
        return bool(reason)

    def _answer(self, child: Child) -> bool:
        """Carry out ssid's request; return whether the job is saved and has stopped."""
        directory, refusal, is_saved = self._directory, "", False
        # The job must outlive a restart of ssid.
        with contextlib.suppress(SsiError):
            wanted = (directory.ask_slot("request") or {}).get("wanted")
            if wanted == "check":
                refusal = self._find_obstacle(child)
            elif wanted == "save":
                is_saved = self._try_to_save(child, kill=True)
                refusal = "" if child.poll() == 0 else self._failure
            elif wanted == "elsewhere":
                self._tracker.discard()
                self._loss = (
                    "the job has started a command through ssid (with onnode, for example), whose "
                    "changes to files cannot be recorded"
                )
            if wanted and (refusal or is_saved or wanted != "save"):
                directory.ask_slot("answer", refusal[:MOST_REASON])
        if is_saved and not self._wait_for_stop(STOPS_S):
            raise SsiError(
                "the job was saved in order to be stopped, but keepalive did not stop it"
            )
        return is_saved

    def _find_obstacle(self, child: Child) -> str:
        try:
            self._release_removed()
            checkpoints.check_job(self._head)
        except (OSError, SsiError) as error:
            return str(error)
        if not self._failure or not self._tracker.sees_changes:
            return ""
        # Only an attempt shows whether there is room by now.
        self._try_to_save(child, kill=False)
        return self._failure

    def _stop_job(self, child: Child) -> int | None:
        if self._try_to_save(child, kill=True):
            return None
        if child.poll() == 0:
            return 0
        since = "the last checkpoint" if self._directory.list_checkpoints() else "the start"
        self._directory.report(
            f"stopped without a new checkpoint; the work since {since} will be repeated"
        )
        return None

    # -- checkpoints -------------------------------------------------------------------------------

    def _save_regularly(self, child: Child) -> float:
        """Return the time until the next checkpoint."""
        every_s = self._job.every_s
        if not self._tracker.sees_changes or self._try_to_save(child, kill=False):
            self._failures = 0
            return every_s
        self._failures += 1
        if self._failures == FAILURES and not self._directory.list_checkpoints():
            # The job may save its own progress in files, which a rollback would remove.
            self._tracker.discard()
        elif self._failures >= FAILURES and self._tracker.has_gap:
            self._tracker.discard()
            self._loss = (
                "inotify has lost events, so other processes may have changed the job's files"
            )
        return min(every_s, AGAIN_S * 2 ** min(self._failures - 1, 20))

    def _try_to_save(self, child: Child, *, kill: bool) -> bool:
        directory, before = self._directory, self._failure
        try:
            self._save(kill=kill)
        except (OSError, SsiError) as error:
            directory.fresh.unlink(missing_ok=True)
            if not self._tracker.sees_changes and child.poll() is None:
                self._tracker.discard()
                self._loss = NO_WATCH
            self._failure = str(error)
            if self._failure != before and child.poll() is None:
                kept = "; the previous checkpoint is kept" if directory.list_checkpoints() else ""
                directory.report(f"the checkpoint failed: {error}{kept}")
            return False
        self._failure = ""
        if before:
            directory.report("checkpoints work again")
        if kill:
            directory.report("saved and stopped")
        self._publish()
        return True

    def _release_removed(self) -> None:
        """Drop the log's links to removed open files; `checkpoint` saves only nameless ones."""
        if self._tracker.has_links:
            self._tracker.release(processes.list_open_inodes())

    def _save(self, *, kill: bool) -> None:
        directory, tracker = self._directory, self._tracker

        def on_pause(opened: Sequence[OpenFile]) -> None:
            self._report_loss()
            tracker.begin_segment(opened)

        self._release_removed()
        checkpoints.save(self._head, directory.fresh, on_pause, self._keep_checkpoint, kill=kill)

    def _keep_checkpoint(self) -> None:
        """Give the new checkpoint its final name."""
        directory, tracker = self._directory, self._tracker
        os.sync()
        tracker.mark(checkpoints.read_head(directory.fresh).signature)
        if directory.newest.exists():
            directory.newest.replace(directory.previous)
        directory.fresh.replace(directory.newest)
        sync_path(directory.path)
        if tracker.prune() < KEPT:
            directory.previous.unlink(missing_ok=True)

    def _publish(self) -> None:
        directory, shared = self._directory, self._job.shared
        try:
            if shared and directory.previous.exists():
                sizes = checkpoints.read_head(directory.previous).appended
                output.publish(directory, Path(shared), sizes.get(os.fspath(directory.output), 0))
        except (OSError, Void) as error:
            directory.report(f"cannot append the output to {shared} at present: {error}")


def main() -> int:
    """Run the job. After a failure keepalive tries the next node, until the user stops the job."""
    directory = JobDirectory(Path(sys.argv[1]))
    try:
        if directory.job.exists():
            JobRunner(directory).run()
        else:
            directory.ask_slot("forget")
    except (OSError, SsiError) as error:
        directory.report(f"cannot continue on this node: {error}")
        return os.EX_TEMPFAIL
    return 0


if __name__ == "__main__":
    sys.exit(main())

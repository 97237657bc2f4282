# SPDX-License-Identifier: GPL-2.0-or-later
"""Maintains the undo log while the job runs. The methods raise OSError.

A separate thread records each change and then approves it, because the job waits for approvals even
while the job runner takes a checkpoint. A change that cannot be recorded first discards the log,
which invalidates the checkpoints.
"""

from __future__ import annotations

import os
import select
import threading
import time
import traceback
from collections.abc import Callable, Collection, Iterable

from ssi.longjob.directory import JobDirectory
from ssi.longjob.journal import ALIVE_S, Journal, Mark
from ssi.longjob.recorder import EVERYTHING, OpenFile, Recorder, Unrecordable
from ssi.longjob.stdin import Input
from ssi.longjob.watch import LOST, Change, Watch

KEPT = 2
"""The log reaches back to this many checkpoints."""


def _start_thread(work: Callable[[], None]) -> None:
    def run() -> None:
        try:
            work()
        except BaseException:
            # Exiting kills the job, which must neither hang nor continue unrecorded.
            traceback.print_exc()
            os._exit(os.EX_SOFTWARE)

    threading.Thread(target=run, daemon=True).start()


class Tracker:
    """Passes the kernel's reports (watch.py) to a `Recorder`, and manages the log's segments."""

    def __init__(
        self, directory: JobDirectory, on_loss: Callable[[str], None], wake: Callable[[], None]
    ) -> None:
        """`on_loss` gets the reason why the log has ended, and `wake` reports a conflict or a gap.

        Any thread may call either.
        """
        self.journal = Journal(directory.changes)
        self.has_conflict = False
        """Another process has changed a file of the job, which may invalidate the checkpoints."""
        self.has_gap = False
        """Other processes' changes since a checkpoint may be missing from the log."""
        self._has_new_gap = False
        """The same for the last segment."""
        self._wake = wake
        self._fresh = os.fspath(directory.fresh)
        self._inputs = set(map(os.fspath, Input(directory).paths))
        self._on_loss = on_loss
        self._lock = threading.RLock()
        self._recorder: Recorder | None = None
        self._base = 0
        self._volatile: set[str] = set()
        self._recorded: dict[str, int] = {}
        """The paths with records, and the number of the last checkpoint before each."""
        self._appended: set[str] = set()
        """Of these paths, the files to which the job has only appended."""
        self._directories: dict[str, int] = {}
        """The watched directories, likewise."""
        self._checkpoints = 0
        self._is_alive = self._uses_other_disks = False
        self._alive_lock = threading.Lock()
        self._watch = Watch.open()
        if watch := self._watch:
            _start_thread(lambda: self._follow(watch))

    @property
    def sees_changes(self) -> bool:
        return self._watch is not None

    @property
    def has_links(self) -> bool:
        with self._lock:
            return bool(self._recorder and self._recorder.has_links)

    def open(self, copied: Iterable[str] = ()) -> None:
        """Start the heartbeat before any file is changed; `copied` are a rollback's copies."""
        self._volatile.update(copied)
        self.journal.create()
        self._is_alive = True
        _start_thread(self._beat)

    def close(self) -> None:
        """Stop recording, because the job has no processes left or they need no log."""
        with self._lock, self._alive_lock:
            self._record(None)
            self._recorder = None
            if self._is_alive:
                self._is_alive = False
                self.journal.note_ended()

    def begin_segment(self, opened: Iterable[OpenFile]) -> None:
        """Begin a segment while the job is paused. After an error the former one continues."""
        with self._lock:
            self._record(None)
            segment = self.journal.add_segment()
            try:
                recorder = Recorder(segment, self._volatile, self)
                recorder.begin(opened)
            except OSError:
                segment.remove()
                raise
            self._recorder, self._base = recorder, segment.records.stat().st_size
            self.has_conflict = self._has_new_gap = False
            if self._watch:
                self._watch.reset()

    def mark(self, signature: str) -> None:
        """Record the checkpoint at which the last segment began; raises Unrecordable."""
        with self._lock:
            if not self._recorder:
                raise Unrecordable("the job has changed a file that cannot be restored")
            self._recorder.segment.set_mark(Mark(signature, self._base))
            self._checkpoints += 1

    def prune(self) -> int:
        """Shorten the log after a checkpoint; return how many checkpoints it still covers."""
        with self._lock:
            count = 1 if self.has_gap else KEPT
            self.journal.keep_last(count)
            self.has_gap = self._has_new_gap
            oldest = self._checkpoints - count
            self._recorded = {path: at for path, at in self._recorded.items() if at >= oldest}
            self._appended.intersection_update(self._recorded)
            self._directories = {path: at for path, at in self._directories.items() if at >= oldest}
            if self._watch:
                self._watch.keep_directories(set(self._directories))
            return count

    def release(self, inodes: Collection[int]) -> None:
        """Let the removed files that the job has open lose their last name."""
        with self._lock:
            if self._recorder:
                self._recorder.release(inodes)

    def discard(self) -> None:
        """Discard the log. Nothing is recorded until the next segment."""
        with self._lock:
            self._recorder = None
            self._recorded.clear()
            self.has_conflict = self.has_gap = self._has_new_gap = False
            self.journal.keep_last(0)

    # -- the threads -------------------------------------------------------------------------------

    def _beat(self) -> None:
        while True:
            with self._alive_lock:
                if not self._is_alive:
                    return
                self.journal.note_alive(sync=self._uses_other_disks)
            time.sleep(ALIVE_S)

    def _follow(self, watch: Watch) -> None:
        while True:
            select.select(watch.fds, [], [])
            with self._lock:
                change = watch.read_change()
                covered = self._record(change)
                if change:
                    watch.approve(change, covered)

    def _record(self, change: Change | None) -> range:
        """Record what other processes have changed so far, and then the job's change."""
        try:
            self._note_foreign()
            if change and self._recorder:
                covered = self._recorder.record(change)
                self._uses_other_disks |= self._recorder.uses_other_disks
                return covered
        except (OSError, Unrecordable) as error:
            self.discard()
            self._on_loss(str(error))
        return EVERYTHING

    def is_runners_file(self, path: str) -> bool:
        return path in self._inputs or f"{path}.".startswith(f"{self._fresh}.")

    def watch_changes(self, path: str) -> bool:
        self._directories[path] = self._checkpoints
        return not self._watch or self._watch.watch_changes(path)

    def watch_path(self, path: str, *, appends: bool) -> None:
        if not appends:
            self._appended.discard(path)
        elif path not in self._recorded:
            self._appended.add(path)
        self._recorded[path] = self._checkpoints

    def _note_foreign(self) -> None:
        changed = set(self._watch.read_foreign() if self._watch else ())
        if not self._recorder:
            return
        if LOST in changed:
            self.has_gap = self._has_new_gap = True
            self._wake()
        if paths := {path for path in changed if path in self._recorded}:
            self._recorder.segment.foreign.add(paths)
            for path in paths:
                del self._recorded[path]
        if paths - self._appended:
            self.has_conflict = True
            self._wake()

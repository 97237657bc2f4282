# SPDX-License-Identifier: GPL-2.0-or-later
"""A rollback restores the files of a checkpoint exactly, or changes nothing.

The test reports each change to the recorder as the kernel does, and then makes it on real files.
"""

import contextlib
import errno
import fcntl
import itertools
import os
import random
import stat
import time

import pytest

from ssi.common.errors import SsiError
from ssi.longjob import files, recorder
from ssi.longjob.journal import Journal, Mark, Segment
from ssi.longjob.recorder import OpenFile, Recorder, Unrecordable
from ssi.longjob.rollback import Rollback, Void
from ssi.longjob.watch import APPEND, END, Change, Kind

NAMES = [*"abcd", *(f"{top}/{name}" for top in "ab" for name in "xy")]


@pytest.fixture(autouse=True)
def small_chunks_and_no_disk(monkeypatch):
    monkeypatch.setattr(recorder, "CHUNK", 4)
    monkeypatch.setattr(files, "CHUNK", 4)
    monkeypatch.setattr(os, "fsync", lambda _: None)


class Job:
    def __init__(self, top):
        self.top = top.resolve() / "work"
        self.top.mkdir(parents=True)
        self.journal = Journal(top.resolve() / "changes")
        self.journal.create()
        self.recorder, self.covered, self.can_watch = None, {}, True

    def is_runners_file(self, _):
        return False

    def watch_changes(self, _):
        return self.can_watch

    def watch_path(self, _, *, appends):
        pass

    def checkpoint(self, name, *opened):
        segment = self.journal.add_segment()
        self.recorder, self.covered = Recorder(segment, set(), self), {}
        self.recorder.begin(opened)
        segment.set_mark(Mark(name, segment.records.stat().st_size))
        return self.read_tree()

    def plan(self, name, deadline_ns=2**63):
        return Rollback(self.journal.find_chain(name), deadline_ns, ())

    def read_tree(self):
        def read(path):
            status = path.lstat()
            if stat.S_ISREG(status.st_mode):
                return status.st_mode, status.st_mtime_ns, path.read_bytes()
            return status.st_mode, path.is_symlink() and path.readlink()

        return {path: read(path) for path in self.top.rglob("*")}

    def record(self, change):
        try:
            return self.recorder.record(change)
        except OSError as error:
            pytest.fail(f"{change}: {error}")

    def report_names(self, kind, *paths, flags=0):
        inodes = [path.parent.stat().st_ino for path in paths]
        if self.recorder and all(path.parent.is_dir() for path in paths):
            self.record(Change(kind, list(map(str, paths)), inodes, flags))

    def report_file(self, kind, path, start=0, end=0):
        inode = path.stat().st_ino
        covered = self.covered.get(inode, range(0))
        is_covered = kind is not Kind.ATTRIBUTES and start in covered and end - 1 in covered
        if self.recorder and not is_covered:
            found = self.record(Change(kind, [str(path)], [inode], 0, start, end))
            if found.start < found.stop:
                self.covered[inode] = found

    def write(self, name, data, offset=None):
        path, flags = self.top / name, os.O_APPEND if offset is None else 0
        self.report_names(Kind.CREATE, path, flags=flags)
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | flags), "wb") as file:  # noqa: PTH123
            start, end = (APPEND, END) if offset is None else (offset, offset + len(data))
            self.report_file(Kind.WRITE, path, start, end)
            os.pwrite(file.fileno(), data, offset or 0)

    def truncate(self, name, size):
        if (self.top / name).is_file():
            self.report_file(Kind.TRUNCATE, self.top / name, size, END)
            os.truncate(self.top / name, size)

    def chmod(self, name, mode):
        self.report_file(Kind.ATTRIBUTES, self.top / name)
        (self.top / name).chmod(mode)

    def call(self, kind, function, *names):
        paths = [self.top / name for name in names]
        self.report_names(kind, *(paths if kind is Kind.RENAME else paths[-1:]))
        function(*paths)

    def do_anything(self, chance):
        name, other = chance.choice(NAMES), chance.choice(NAMES)
        data = chance.choice([bytes(9), chance.randbytes(chance.randrange(1, 12))])
        step, *arguments = chance.choice(
            [
                (self.write, name, data),
                (self.write, name, data, chance.randrange(16)),
                (self.truncate, name, chance.randrange(16)),
                (self.chmod, name, chance.choice([0o700, 0o750])),
                (self.call, Kind.CREATE, os.mkdir, name),
                (self.call, Kind.CREATE, os.link, other, name),
                (self.call, Kind.UNLINK, os.unlink, name),
                (self.call, Kind.RMDIR, os.rmdir, name),
                (self.call, Kind.RENAME, os.rename, other, name),
            ]
        )
        with contextlib.suppress(OSError):  # many calls fail, also after they are recorded
            step(*arguments)


@pytest.fixture
def job(tmp_path):
    return Job(tmp_path)


def run_randomly(job, chance):
    """Return the trees at two checkpoints."""
    trees = []
    for name in "first", "second":
        for _ in range(40):
            job.do_anything(chance)
        trees.append(job.checkpoint(name))
    for _ in range(40):
        job.do_anything(chance)
    return trees


@pytest.mark.parametrize("seed", range(4))
def test_random_changes_are_undone_to_each_checkpoint(tmp_path, seed):
    for run in range(40):
        job = Job(tmp_path / str(run))
        first, second = run_randomly(job, random.Random(f"{seed} {run}"))
        if run % 2:
            job.plan("second").run()
            assert job.read_tree() == second, run
        job.plan("first").run()
        assert job.read_tree() == first, run


def test_a_rollback_may_be_interrupted_after_each_step(tmp_path, monkeypatch):
    def truncate_every_other_time(segment, offset):
        if offset < segment.records.stat().st_size and next(calls) % 2:
            raise KeyboardInterrupt
        truncate(segment, offset)

    truncate, calls = Segment.truncate, itertools.count()
    monkeypatch.setattr(Segment, "truncate", truncate_every_other_time)
    for run in range(15):
        job = Job(tmp_path / str(run))
        first, _ = run_randomly(job, random.Random(run))
        while True:
            with contextlib.suppress(KeyboardInterrupt):
                job.plan("first").run()
                break
        assert job.read_tree() == first, run


def test_a_removed_file_comes_back_as_itself_or_else_as_a_copy(job, monkeypatch):
    def refuse(*_, **__):
        raise OSError(errno.EXDEV, "another mount")

    for name in "ab":
        job.write(name, b"content")
    inode, tree = (job.top / "a").stat().st_ino, job.checkpoint("saved")
    job.call(Kind.UNLINK, os.unlink, "a")
    with monkeypatch.context() as patch:
        patch.setattr(os, "link", refuse)
        job.call(Kind.UNLINK, os.unlink, "b")
    job.plan("saved").run()
    assert (job.read_tree(), (job.top / "a").stat().st_ino) == (tree, inode)


def test_a_mapped_file_is_restored_each_time_although_no_write_is_reported(job):
    job.write("a", b"content")
    tree = job.checkpoint("saved", OpenFile(str(job.top / "a"), is_mapped=True))
    for damage in lambda path: path.write_text("other content"), os.unlink:
        damage(job.top / "a")
        job.plan("saved").run()
        assert job.read_tree() == tree


def test_only_the_overwritten_chunks_of_a_file_are_copied(job):
    job.write("a", b"x" * 1000)
    job.checkpoint("saved")
    for _ in range(2):
        job.write("a", b"yy", 503)
        job.write("a", b"z" * 1000, 1000)
    assert job.recorder.segment.data.stat().st_size == 8


def change_later(path, text):
    """Return a deadline before the change."""
    deadline_ns = time.time_ns() - 10**9
    with path.open("a") as file:
        file.write(text)
    return deadline_ns


def test_a_file_that_another_process_has_written_too_voids_the_checkpoint(job):
    job.write("a", b"content")
    job.checkpoint("saved")
    job.write("a", b"job", 0)
    with pytest.raises(Void, match=r"another process have changed .*/a since"):
        job.plan("saved", change_later(job.top / "a", "other"))


def wait_past(path):
    """Return a deadline after a file's last change, and before any further one."""
    deadline_ns = path.stat().st_ctime_ns
    probe = path.parents[1] / "probe"
    while probe.touch() or probe.stat().st_ctime_ns <= deadline_ns:
        pass
    return deadline_ns


def test_an_old_file_that_was_put_in_place_of_the_jobs_is_not_removed(job):
    (job.top / "b").write_text("the user's")
    job.checkpoint("saved")
    job.write("a", b"job", 0)
    deadline_ns = wait_past(job.top / "a")
    (job.top / "b").rename(job.top / "a")
    with pytest.raises(Void, match="both the job and another process"):
        job.plan("saved", deadline_ns)


def test_the_files_of_a_directory_that_was_put_in_place_are_not_removed(job):
    for name in "ab":
        (job.top / name).mkdir()
    (job.top / "b/x").write_text("the user's")
    job.checkpoint("saved")
    job.write("a/x", b"job", 0)
    (job.top / "a").rename(job.top / "c")
    (job.top / "b").rename(job.top / "a")
    with pytest.raises(Void, match="/a has been replaced"):
        job.plan("saved")


@pytest.mark.parametrize("is_reported", [False, True])
def test_a_change_below_a_directory_that_the_job_has_renamed_is_noticed(job, is_reported):
    job.checkpoint("saved")
    job.call(Kind.CREATE, os.mkdir, "a")
    job.write("a/x", b"job", 0)
    job.call(Kind.RENAME, os.rename, "a", "b")
    deadline_ns = change_later(job.top / "b/x", "other")
    if is_reported:
        job.recorder.segment.foreign.add([str(job.top / "b/x")])
    with pytest.raises(Void, match="both the job and another process"):
        job.plan("saved", 2**63 if is_reported else deadline_ns)


def test_a_file_in_a_directory_that_cannot_be_watched_is_not_cut(job):
    job.write("a", b"first ")
    job.checkpoint("saved")
    job.can_watch = False
    job.write("a", b"job")
    job.plan("saved").run()
    assert (job.top / "a").read_text() == "first job"


def test_an_input_that_has_changed_before_the_job_removed_it_voids_the_checkpoint(job):
    for name in "ab":
        job.write(name, b"input")
        os.utime(job.top / name, ns=(5, 5))
    job.checkpoint("saved")
    change_later(job.top / "b", "more")
    job.call(Kind.RENAME, os.rename, "a", "c")
    job.write("c", b"job")
    for name in "bc":
        job.call(Kind.UNLINK, os.unlink, name)
    job.plan("saved").check_unchanged({str(job.top / "a"): 5})
    with pytest.raises(Void, match="b has been changed since"):
        job.plan("saved").check_unchanged({str(job.top / "b"): 5})


def test_the_lines_of_others_survive_each_rollback(job):
    job.write("a", b"first ")
    job.checkpoint("saved", OpenFile(str(job.top / "a"), appends=True))
    job.write("a", b"job ")
    rollback = job.plan("saved", change_later(job.top / "a", "other"))
    assert rollback.list_shared() == [str(job.top / "a")]
    rollback.run()
    job.plan("saved").run()
    assert (job.top / "a").read_text() == "first job other"


def test_a_new_directory_stays_for_the_files_of_others(job):
    job.checkpoint("saved")
    job.call(Kind.CREATE, os.mkdir, "a")
    job.write("a/x", b"job")
    (job.top / "a/y").touch()
    job.plan("saved").run()
    assert os.listdir(job.top / "a") == ["y"]


def test_a_renamed_file_that_another_process_has_removed_voids_the_checkpoint(job):
    job.write("a", b"content")
    job.checkpoint("saved")
    job.call(Kind.RENAME, os.rename, "a", "b")
    (job.top / "b").unlink()
    with pytest.raises(Void, match="b no longer exists"):
        job.plan("saved")


def test_a_locked_file_is_not_overwritten(job):
    job.write("a", b"content")
    job.checkpoint("saved")
    job.write("a", b"job", 0)
    with (job.top / "a").open() as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        with pytest.raises(SsiError, match="holds a lock"):
            job.plan("saved").check_locks()
    job.plan("saved").check_locks()


def test_a_rollback_follows_no_link_that_was_put_in_its_way(job, tmp_path):
    (job.top / "a").mkdir()
    job.checkpoint("saved")
    job.write("a/x", b"job")
    rollback = job.plan("saved")
    (job.top / "a").rename(tmp_path / "elsewhere")
    (job.top / "a").symlink_to(tmp_path / "elsewhere")
    with pytest.raises(NotADirectoryError):
        rollback.run()
    assert (tmp_path / "elsewhere/x").exists()


def test_a_torn_last_record_is_ignored_and_a_damaged_one_is_not(job):
    tree = job.checkpoint("saved")
    job.write("a", b"job")
    with job.recorder.segment.records.open("ab", buffering=0) as records:
        records.write(b'{"kind":"crea')
        job.plan("saved").run()
        assert job.read_tree() == tree
        records.write(b"\0\0\0\n")
    with pytest.raises(Void, match="damaged"):
        job.plan("saved")


def test_a_change_of_a_privileged_program_cannot_be_recorded(job):
    job.checkpoint("saved")
    with pytest.raises(Unrecordable, match="other privileges"):
        job.recorder.record(Change(Kind.HIDDEN))

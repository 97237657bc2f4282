# SPDX-License-Identifier: GPL-2.0-or-later
"""The patches as a git branch and back, with real git on a tiny tree."""

from __future__ import annotations

import importlib.util
import shutil
import sys
from pathlib import Path

import pytest

from ssi.common.errors import SsiError
from ssi.host.build.options import Report
from ssi.host.build.patched import NAMES, read_program
from ssi.host.build.patches import PATCHES
from ssi.host.paths import INTERFACE, TOP
from support.company import make_source_package

SPEC = importlib.util.spec_from_file_location("fork", TOP / "tools/fork.py")
tool = sys.modules[SPEC.name] = importlib.util.module_from_spec(SPEC)
SPEC.loader.exec_module(tool)

LINUX = {
    "Makefile": "VERSION = 7\nPATCHLEVEL = 3\n",
    ".gitignore": "*.o\n/*\n!/debian/\n",
    "fs/a.c": "".join(f"line {number}\n" for number in range(1, 21)),
}

SERIES = """\
# The order.

# Fixes
upstream/fix.patch

# Ours
fast.patch # speed
"""

FIX = """\
From 0000000000000000000000000000000000000000 Mon Sep 17 00:00:00 2001
From: Zoë <zoe@example.invalid>
Date: Fri, 25 Dec 2026 06:51:28 +0000
Subject: [PATCH] fs: fix a line
To: list@example.invalid

It was wrong.
---
--- a/fs/a.c
+++ b/fs/a.c
@@ -2,3 +2,3 @@
 line 2
-line 3
+fixed
 line 4
"""

FAST = """\
fs: be fast

#ifdef is no comment. The hunk has little context, and an offset.
---
--- a/fs/a.c
+++ b/fs/a.c
@@ -11,3 +11,3 @@
 line 14
-line 15
+fast
 line 16
"""

FILES = {"series": SERIES, "upstream/fix.patch": FIX, "fast.patch": FAST}


class Fork:
    def __init__(self, top):
        self.tree, self.patches = top / "tree", top / "patches"
        self.project = tool.Project("linux", self.patches)
        for directory, files in (top / "linux", LINUX), (self.patches, FILES):
            for name, text in files.items():
                tool.write_file(directory / name, text)
        self.source = Path(shutil.make_archive(top / "linux", "tar", top, "linux"))
        self.branch(self.tree)

    def branch(self, target):
        tool.make_branch(target, self.project, self.source, Report())

    def git(self, *arguments):
        return tool.git(self.tree, *arguments)

    def edit(self, old, new):
        file = self.tree / "fs/a.c"
        file.write_text(file.read_text().replace(old, new))

    def commit(self, trailers):
        self.git("add", "--all")
        self.git("commit", "--allow-empty", f"--message=fs: more\n\nWhy.\n\n{trailers}")

    def export(self, **options):
        return tool.export_branch(self.tree, self.project, **options)

    def check_refusal(self, words):
        before = tool.read_directory(self.patches), self.git("status", "--porcelain=2", "--branch")
        with pytest.raises(SsiError, match=words):
            self.export()
        after = tool.read_directory(self.patches), self.git("status", "--porcelain=2", "--branch")
        assert after == before


@pytest.fixture
def fork(tmp_path):
    return Fork(tmp_path)


def test_a_round_trip_changes_nothing(fork):
    assert fork.git("log", "--format=%s") == "fs: be fast\nfs: fix a line\nLinux 7.3.0\n"
    assert fork.export() == []
    assert tool.read_directory(fork.patches) == FILES
    assert (fork.tree / "include/uapi/linux/ssi.h").samefile(INTERFACE)


@pytest.mark.parametrize("name", ["linux", *NAMES])
def test_our_files_have_the_form_of_an_export(name):
    files = tool.read_directory(PATCHES if name == "linux" else read_program(name).patches)
    series = files.pop("series")
    assert tool.render_series(series, tool.parse_entries(series)) == series
    assert not [name for name, text in files.items() if tool.END_OF_HEAD not in text]


@pytest.mark.parametrize("trailer", ["", "Patch-To: list@example.invalid"])
def test_a_new_commit_comes_back_from_its_patch(fork, tmp_path, trailer):
    (fork.tree / "fs/new.c").write_bytes(b"\xe9\r\nno end")
    (fork.tree / "fs/a.c").unlink()
    fork.commit(f"Patch-Name: new.patch\n{trailer}")
    assert fork.export() == ["wrote series", "wrote new.patch"]
    assert (fork.patches / "series").read_text() == SERIES + "new.patch\n"
    fork.branch(again := tmp_path / "again")
    assert tool.git(again, "ls-tree", "ssi") == fork.git("ls-tree", "ssi")
    assert (again / "fs/new.c").exists()
    assert tool.export_branch(again, fork.project) == []


def test_a_change_leaves_the_later_patches_alone(fork):
    fork.git("switch", "--detach", "ssi^")
    fork.edit("fixed", "fixed\nwell")
    fork.git("commit", "--all", "--amend", "--no-edit")
    fork.git("rebase", "--onto", "HEAD", "ssi^", "ssi")
    assert fork.export() == ["wrote upstream/fix.patch"]
    assert "+well\n" in (fork.patches / "upstream/fix.patch").read_text()


def test_a_new_version_drops_a_fix_and_needs_a_refresh(fork):
    (case := fork.patches / "upstream/fix.c").touch()
    fork.git("switch", "linux")
    fork.edit("line 3", "fixed")
    fork.edit("line 14", "renamed")
    fork.commit("")
    last = fork.git("rev-parse", "ssi").strip()
    fork.git("switch", "--force-create", "ssi")
    fork.edit("line 15", "fast")
    fork.git("commit", "--all", f"--reuse-message={last}")
    assert fork.export() == ["wrote series", "removed upstream/fix.patch"]
    assert fork.export(refresh=True) == ["wrote fast.patch"]
    assert case.exists()


def test_a_program_gets_its_first_patch_and_moves_to_a_new_version(tmp_path):
    project, tree = tool.Project("daemon", tmp_path / "patches"), tmp_path / "tree"
    tool.write_file(project.patches / "series", "# The order.\n")
    files = {"fs/a.c": LINUX["fs/a.c"], "old.c": "old\n"}
    old = make_source_package(tmp_path, "daemon", "1.0-1", files, {"fix.patch": FIX})
    tool.make_branch(tree, project, old, Report())
    tool.write_file(tree / "fs/a.c", (tree / "fs/a.c").read_text().replace("line 15", "fast"))
    tool.git(tree, "commit", "--all", "--message=be fast\n\nPatch-Name: fast.patch")
    assert tool.export_branch(tree, project) == ["wrote series", "wrote fast.patch"]
    with pytest.raises(SsiError, match=r"has daemon 1\.0-1 already"):
        tool.update_base(tree, project, old, Report())

    files = {"fs/a.c": LINUX["fs/a.c"].replace("line 13", "renamed")}
    new = make_source_package(tmp_path, "daemon", "2.0-1", files, {"fix.patch": FIX})
    with pytest.raises(SsiError, match=r"fast\.patch does not apply to daemon 2\.0-1"):
        tool.make_branch(tmp_path / "again", project, new, Report())
    assert tool.update_base(tree, project, new, Report()) == "daemon 2.0-1"
    tool.git(tree, "rebase", "daemon")
    assert not (tree / "old.c").exists()
    assert tool.export_branch(tree, project) == ["wrote fast.patch"]
    tool.make_branch(again := tmp_path / "again", project, new, Report())
    assert {"fixed", "renamed", "fast"} <= {*(again / "fs/a.c").read_text().split()}
    assert tool.export_branch(again, project) == []


@pytest.mark.parametrize("name", ["fs/a.c", "fs/new.c"])
def test_refuses_a_dirty_tree(fork, name):
    (fork.tree / name).write_text("work\n")
    fork.check_refusal(f"uncommitted changes:\n.* {name}")


@pytest.mark.parametrize(
    ("command", "words"),
    [
        ("branch --move other", "no branch ssi"),
        ("branch --delete linux", "no branch linux"),
        ("switch --detach", "not on the branch"),
        ("reset --hard linux", "no commits"),
    ],
)
def test_refuses_a_wrong_branch(fork, command, words):
    fork.git(*command.split())
    fork.check_refusal(words)


def test_refuses_a_branch_that_was_not_rebased(fork):
    fork.git("switch", "linux")
    fork.commit("")
    fork.git("switch", "ssi")
    fork.check_refusal("not a linear history")
    fork.git("merge", "--no-edit", "linux")
    fork.check_refusal("not a linear history")


@pytest.mark.parametrize(
    ("trailers", "words"),
    [
        ("", r"\(fs: more\) has no valid name"),
        ("Patch-Name: ../out.patch", "no valid name"),
        ("Patch-Name: fast.patch", "two commits"),
        ("Patch-Name: a.patch\nPatch-Name: b.patch", "twice"),
        ("Patch-File: a.patch", "unknown trailer"),
        ("---\nPatch-Name: a.patch", "end the patch's head"),
    ],
)
def test_refuses_a_bad_message(fork, trailers, words):
    fork.edit("line 9", "good")
    fork.commit("Patch-Name: good.patch")
    fork.edit("line 10", "bad")
    fork.commit(trailers)
    fork.check_refusal(words)


@pytest.mark.parametrize("content", [None, b"", b"\0"])
def test_refuses_what_no_patch_can_hold(fork, content):
    if content is not None:
        (fork.tree / "fs/new").write_bytes(content)
    fork.commit("Patch-Name: new.patch")
    fork.check_refusal("changes nothing" if content is None else "would not reproduce")


def test_only_force_overwrites_newer_patches(fork):
    (fork.patches / "fast.patch").write_text(FAST.replace("+fast", "+faster"))
    fork.check_refusal("has changed since")
    assert fork.export(force=True) == ["wrote fast.patch"]


def test_refuses_a_wrong_directory(fork):
    with pytest.raises(SsiError, match="exists"):
        fork.branch(fork.tree)
    with pytest.raises(SsiError, match="not a git repository"):
        tool.export_branch(fork.tree / "fs", fork.project)


def test_a_patch_that_fails_leaves_no_repository(fork, tmp_path):
    (fork.patches / "fast.patch").write_text(FAST.replace("line 15", "other"))
    before = set(tmp_path.iterdir())
    with pytest.raises(SsiError, match=r"fast\.patch does not apply"):
        fork.branch(tmp_path / "again")
    assert set(tmp_path.iterdir()) == before

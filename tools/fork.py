# SPDX-License-Identifier: GPL-2.0-or-later
"""Turn a series of patches into a git branch, and the branch back into the patches.

docs/internals/kernel.md and docs/internals/programs.md describe the work on the branch.
"""

from __future__ import annotations

import argparse
import os
import re
import stat
import subprocess
import sys
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from ssi.cli.build import building
from ssi.common.errors import BuildError, SsiError, UsageError
from ssi.common.wire import Value
from ssi.host.build import debsource, patched
from ssi.host.build.command import require_tools
from ssi.host.build.digest import digest_text
from ssi.host.build.options import Report
from ssi.host.build.patches import FUZZ, PATCHES, apply_patch, read_kernel_version
from ssi.host.build.releases import find_version
from ssi.host.build.series import read_series
from ssi.host.build.source import INTERFACE_IN_TREE, unpack_source
from ssi.host.paths import INTERFACE

LINUX = "linux"
BRANCH = "ssi"

DIGEST_KEY = "ssi.patches"
"""The key in git's configuration for the patches' digest when they last matched the branch."""

GIT_ENVIRONMENT = {
    "GIT_DIR": ".git",  # never a repository further up
    "GIT_CONFIG_GLOBAL": os.devnull,
    "GIT_CONFIG_NOSYSTEM": "1",
    "GIT_AUTHOR_NAME": "The SSI developers",
    "GIT_AUTHOR_EMAIL": "ssi@example.invalid",
    "GIT_COMMITTER_NAME": "The SSI developers",
    "GIT_COMMITTER_EMAIL": "ssi@example.invalid",
}

END_OF_HEAD = "\n---\n"
MAIL_START = f"From {'0' * 40} Mon Sep 17 00:00:00 2001\n"
MAIL = re.compile(MAIL_START + r"From: (.*)\nDate: (.*)\nSubject: \[PATCH\] (.*)\nTo: (.*)")
TRAILER = re.compile(r"^Patch-(\w+): *(.*)\n?", re.M)
TRAILER_KEYS = "Name", "Section", "Comment", "To"
NAME = re.compile(r"(upstream/)?\w[\w-]*\.patch")

Files = dict[str, tuple[bool, str]]
"""For each path: whether the file is executable, and its text."""


class Project(Value):
    """Linux or a patched program."""

    name: str
    """Also the name of the branch that has the sources without our patches."""
    patches: Path


class Entry(Value):
    """A line of the file `series`, with the heading above it."""

    name: str
    section: str
    comment: str


class Commit(Value):
    """A commit of the branch, with the text that precedes the diff in its patch."""

    id: str
    entry: Entry
    head: str


def decode(data: bytes) -> str:
    """Return text that keeps each byte, also carriage returns and invalid UTF-8."""
    return data.decode(errors="surrogateescape")


def write_file(path: Path, text: str) -> None:
    """Write text that came from `decode`."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(text.encode(errors="surrogateescape"))


def git(tree: Path, *arguments: str) -> str:
    """Return the output of git, which runs without the user's settings."""
    inherited = {key: value for key, value in os.environ.items() if not key.startswith("GIT_")}
    result = subprocess.run(
        ["git", "-c", "maintenance.auto=false", *arguments],
        cwd=tree,
        env=inherited | GIT_ENVIRONMENT,
        capture_output=True,
        check=False,
    )
    if result.returncode:
        said = decode(result.stderr or result.stdout).strip()
        raise SsiError(f"git {arguments[0]} failed in {tree}: {said}")
    return decode(result.stdout)


def parse_entries(series: str) -> Iterator[Entry]:
    """Yield the patches of a series file. A comment directly above patches is their heading."""
    section = ""
    for line in series.splitlines():
        name, _, comment = (part.strip() for part in line.partition("#"))
        if name:
            yield Entry(name, section, comment)
        else:
            section = comment


def render_series(old: str, entries: Iterable[Entry]) -> str:
    """Return a series file that begins with the comments of the first paragraph of `old`."""
    lines = [line for line in old.partition("\n\n")[0].splitlines() if line.startswith("#")]
    section = None
    for entry in entries:
        if section is None or entry.section not in {"", section}:
            section = entry.section
            lines += ["", f"# {section}"] if section else [""]
        lines.append(f"{entry.name} # {entry.comment}" if entry.comment else entry.name)
    return "\n".join(lines) + "\n"


def read_directory(patches: Path) -> dict[str, str]:
    """Return the texts of the series file and of all patches, by their names."""
    paths = [patches / "series", *sorted(patches.rglob("*.patch"))]
    return {os.fspath(path.relative_to(patches)): decode(path.read_bytes()) for path in paths}


def digest_directory(patches: Path) -> str:
    """Return the digest of everything that an export may overwrite."""
    return digest_text(ascii(read_directory(patches)))


def list_paths(diff: str) -> set[str]:
    """Return the files that `diff` changes, adds or removes."""
    return set(re.findall(r"^(?:--- a|\+\+\+ b|diff --git a)/(\S+)", diff, re.M))


def commit_patch(tree: Path, patch: Path, entry: Entry, version: str) -> None:
    """Apply a patch as the build does, and commit it with its head as the message."""
    message, _, diff = decode(patch.read_bytes()).partition(END_OF_HEAD)
    if not diff:
        raise SsiError(f"{entry.name} has no line '---' between its head and its diff")
    trailers = {"Name": entry.name, "Section": entry.section, "Comment": entry.comment}
    options = ["--cleanup=verbatim"]
    if mail := MAIL.match(message):
        author, date, subject, trailers["To"] = mail.groups()
        message = subject + message[mail.end() :]
        options += [f"--author={author}", f"--date={date}"]
    lines = "".join(f"Patch-{key}: {value}\n" for key, value in trailers.items() if value)
    apply_patch(patch, tree, version)
    git(tree, "update-index", "--add", "--remove", "--", *list_paths(diff))
    git(tree, "commit", "--quiet", *options, f"--message={message}\n\n{lines}")


def unpack_linux(source: Path | None, tree: Path, report: Report) -> str:
    """Make `tree` from `source` or from the tested package; return its name and version."""
    if source and (source / ".git").exists():
        raise UsageError(f"--source {source} is a git repository", hint="give its `git archive`")
    source = source or find_version(read_series().tested[0].version, report)
    report.step("unpack and commit the sources")
    unpack_source(source, tree)
    if (ignore := tree / ".gitignore").exists():
        # Debian ignores everything, so git and the export would miss a patch's new files.
        ignore.write_text(ignore.read_text().replace("\n/*\n", "\n"))
    return f"Linux {read_kernel_version(tree)}"


def unpack_project(project: Project, source: Path | None, tree: Path, report: Report) -> str:
    """Make `tree` the sources to which our patches apply; return their name and version."""
    if source and not source.exists():
        raise UsageError(f"--source {source}: no such file or directory")
    if project.name == LINUX:
        return unpack_linux(source, tree, report)
    if not source:
        files = patched.download_sources([project.name], report)
        source = next(path for path in files if path.suffix == ".dsc")
    report.step("unpack and commit the sources")
    debsource.unpack_source_package(source.absolute(), tree)
    return f"{project.name} {debsource.read_version(source)}"


def link_interface(tree: Path) -> None:
    """Let Linux compile in `tree`. The header that the patches include is not on the branch."""
    (tree / INTERFACE_IN_TREE).parent.mkdir(parents=True, exist_ok=True)
    (tree / INTERFACE_IN_TREE).symlink_to(INTERFACE)
    write_file(tree / ".git/info/exclude", f"/{INTERFACE_IN_TREE}\n")


def make_branch(target: Path, project: Project, source: Path | None, report: Report) -> None:
    """Make the repository `target`. After an error, nothing of it is left."""
    if target.exists():
        raise UsageError(f"{target} exists", hint="give a directory that does not exist")
    target.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
        version = unpack_project(project, source, tree := Path(scratch, "tree"), report)
        git(tree, "init", f"--initial-branch={project.name}")
        git(tree, "add", "--all", "--force")
        git(tree, "commit", "--quiet", f"--message={version}")
        if project.name == LINUX:
            link_interface(tree)
        report.step("commit the patches")
        git(tree, "switch", "--create", BRANCH)
        git(tree, "config", DIGEST_KEY, digest_directory(project.patches))
        for entry in parse_entries((project.patches / "series").read_text()):
            try:
                commit_patch(tree, project.patches / entry.name, entry, version)
            except BuildError as error:
                hint = "give --source a version to which the patches apply, and then use `update`"
                raise BuildError(str(error), hint=hint) from error
        tree.rename(target)


def update_base(tree: Path, project: Project, source: Path | None, report: Report) -> str:
    """Commit other sources to the project's branch; return their name and version."""
    check_repository(tree, project.name)
    with tempfile.TemporaryDirectory(dir=tree.parent) as scratch:
        version = unpack_project(project, source, other := Path(scratch, "tree"), report)
        try:
            git(tree, "read-tree", "--empty")
            git(tree, "--work-tree", os.fspath(other), "add", "--all", "--force")
            contents = git(tree, "write-tree").strip()
        finally:
            git(tree, "reset", "--quiet")
    if contents == git(tree, "rev-parse", f"{project.name}^{{tree}}").strip():
        raise UsageError(f"{tree} has {version} already", hint="give other sources with --source")
    commit = git(tree, "commit-tree", "-p", project.name, "-m", version, contents).strip()
    git(tree, "branch", "--force", project.name, commit)
    return version


def check_repository(tree: Path, base: str) -> None:
    """Raise SsiError unless all work in `tree` is committed on the branch, without merges."""
    if not (tree / ".git").exists():
        raise UsageError(f"{tree} is not a git repository", hint="the command `branch` makes one")
    for name in base, BRANCH:
        if not git(tree, "branch", "--list", name):
            raise SsiError(f"{tree} has no branch {name}")
    if git(tree, "branch", "--show-current").strip() != BRANCH:
        raise SsiError(
            f"{tree} is not on the branch {BRANCH}",
            hint=f"finish the rebase, or run `git switch {BRANCH}`",
        )
    if changes := git(tree, "status", "--porcelain", "--untracked-files=normal").rstrip():
        raise SsiError(f"{tree} has uncommitted changes:\n{changes}", hint="commit or stash them")
    is_behind = bool(git(tree, "rev-list", f"{BRANCH}..{base}"))
    if is_behind or git(tree, "rev-list", "--merges", f"{base}..{BRANCH}"):
        raise SsiError(f"{BRANCH} is not a linear history on {base}", hint=f"git rebase {base}")


def parse_trailers(message: str, label: str) -> dict[str, str]:
    """Return our trailers in the message of the commit that errors call `label`."""
    trailers: dict[str, str] = {}
    for key, value in TRAILER.findall(message):
        if key not in TRAILER_KEYS:
            raise SsiError(f"{label} has the unknown trailer Patch-{key}")
        if key in trailers:
            raise SsiError(f"{label} has Patch-{key} twice")
        trailers[key] = value.strip()
    if not NAME.fullmatch(trailers.get("Name", "")):
        raise SsiError(
            f"{label} has no valid name",
            hint="end its message with 'Patch-Name: NAME.patch', or squash it",
        )
    return trailers


def read_commit(tree: Path, commit: str) -> Commit:
    """Return what the message of `commit` says about its patch."""
    fields = git(tree, "log", "-1", "--format=%an <%ae>%n%aD%n%B", commit)
    author, date, message = fields.split("\n", 2)
    head = TRAILER.sub("", message).rstrip("\n")
    subject = head.partition("\n")[0]
    label = f"commit {commit[:12]} ({subject})"
    trailers = parse_trailers(message, label)
    if END_OF_HEAD in message:
        raise SsiError(f"{label} has a line '---', which would end the patch's head")
    if to := trailers.get("To"):
        headers = f"From: {author}\nDate: {date}\nSubject: [PATCH] {subject}\nTo: {to}"
        head = MAIL_START + headers + head.removeprefix(subject)
    entry = Entry(trailers["Name"], trailers.get("Section", ""), trailers.get("Comment", ""))
    return Commit(commit, entry, head)


def read_files(tree: Path, commit: str, paths: set[str]) -> Files:
    """Return those of `paths` that `commit` has."""
    files = {}
    for line in git(tree, "ls-tree", "-r", commit, "--", *paths).splitlines():
        mode, _, blob, path = line.split(maxsplit=3)
        files[path] = mode == "100755", git(tree, "cat-file", "blob", blob)
    return files


def try_patch(text: str, before: Files, fuzz: int) -> Files | None:
    """Return what the build's `patch` makes of the files, None if it fails."""
    with tempfile.TemporaryDirectory() as scratch:
        write_file(patch := Path(scratch, "patch"), text)
        (tree := Path(scratch, "tree")).mkdir()
        for name, (is_executable, content) in before.items():
            write_file(tree / name, content)
            (tree / name).chmod(0o755 if is_executable else 0o644)
        try:
            apply_patch(patch, tree, "its parent", fuzz)
        except BuildError:
            return None
        after = {}
        for path in filter(Path.is_file, tree.rglob("*")):
            is_executable = bool(path.stat().st_mode & stat.S_IXUSR)
            after[os.fspath(path.relative_to(tree))] = is_executable, decode(path.read_bytes())
        return after


def render_patch(tree: Path, commit: Commit, old: str, fuzz: int) -> str:
    """Return a patch from which the build makes exactly `commit`.

    The diff of the `old` patch stays if it does that. So a change does not renumber the hunks of
    all later patches, and context that was chosen to fit other versions survives.
    """
    compare = "diff-tree", "-r", "--no-commit-id", commit.id
    paths = set(git(tree, *compare, "--name-only").splitlines())
    if not paths:
        raise SsiError(f"the commit of {commit.entry.name} changes nothing", hint="drop it")
    if commit.head.startswith(MAIL_START):
        fresh = git(tree, *compare, "--patch", "--stat=72")
    else:
        headers = r"^(diff --git|index|new file mode|deleted file mode) .*\n"
        fresh = re.sub(headers, "", git(tree, *compare, "--patch"), flags=re.M)
    before, after = read_files(tree, f"{commit.id}^", paths), read_files(tree, commit.id, paths)
    for diff in old.partition(END_OF_HEAD)[2], fresh:
        text = commit.head + END_OF_HEAD + diff
        if list_paths(diff) == paths and try_patch(text, before, fuzz) == after:
            return text
    raise SsiError(
        f"{commit.entry.name} would not reproduce its commit",
        hint="a patch holds no binary or empty file, link, file mode, or name with a blank",
    )


def export_branch(
    tree: Path, project: Project, *, force: bool = False, refresh: bool = False
) -> list[str]:
    """Write the branch's patches; return what changed. After an error, nothing is written."""
    base, patches = project.name, project.patches
    check_repository(tree, base)
    known = git(tree, "config", "--default=", "--get", DIGEST_KEY).strip()
    if not force and known != digest_directory(patches):
        raise SsiError(
            f"{patches} has changed since the branch was made or exported",
            hint="cherry-pick your commits onto a new branch, or overwrite it with --force",
        )
    ids = git(tree, "rev-list", "--reverse", f"{base}..{BRANCH}").split()
    if not ids:
        raise SsiError(f"{BRANCH} has no commits beyond {base}")
    commits = [read_commit(tree, one) for one in ids]
    old = read_directory(patches)
    new = {"series": render_series(old["series"], (commit.entry for commit in commits))}
    for commit in commits:
        if (name := commit.entry.name) in new:
            raise SsiError(f"two commits have the name {name}", hint="rename or squash one")
        new[name] = render_patch(tree, commit, old.get(name, ""), 0 if refresh else FUZZ)
    changed = [name for name in new if new[name] != old.get(name)]
    dropped = [entry.name for entry in parse_entries(old["series"]) if entry.name not in new]
    for name in changed:
        write_file(patches / name, new[name])
    for name in dropped:
        (patches / name).unlink(missing_ok=True)
    git(tree, "config", DIGEST_KEY, digest_directory(patches))
    return [f"wrote {name}" for name in changed] + [f"removed {name}" for name in dropped]


def make_parser() -> argparse.ArgumentParser:
    """Return the parser of all commands."""
    parser = argparse.ArgumentParser(description=__doc__)
    commands = parser.add_subparsers(dest="command", required=True)
    branch = commands.add_parser("branch", help="make a repository with a commit for each patch")
    update = commands.add_parser("update", help="commit another version of the unpatched sources")
    export = commands.add_parser("export", help="write the branch to the directory of the patches")
    for command in branch, update, export:
        command.add_argument("project", choices=(LINUX, *patched.NAMES))
        command.add_argument("directory", type=Path, help="the repository")
    for command in branch, update:
        command.add_argument(
            "--source", type=Path, help="a package or tarball of Linux, or a program's .dsc file"
        )
    export.add_argument("--force", action="store_true", help="overwrite patches changed meanwhile")
    export.add_argument("--refresh", action="store_true", help="also rewrite diffs that need fuzz")
    return parser


def run_command(args: argparse.Namespace) -> None:
    """Run one of the commands."""
    require_tools("git", "patch")
    name, tree = args.project, args.directory.absolute()
    project = Project(name, PATCHES if name == LINUX else patched.read_program(name).patches)
    if args.command == "branch":
        with building() as report:
            make_branch(tree, project, args.source, report)
    elif args.command == "update":
        with building() as report:
            version = update_base(tree, project, args.source, report)
        print(f"the branch {name} has {version}; run `git rebase {name}` in {args.directory}")
    else:
        changes = export_branch(tree, project, force=args.force, refresh=args.refresh)
        print("\n".join(changes) or "the patches agree with the branch")


def main() -> None:
    """Run the command, and print an expected error without a traceback."""
    try:
        run_command(make_parser().parse_args())
    except SsiError as error:
        sys.exit(f"{error}\nhint: {error.hint}" if error.hint else str(error))
    except OSError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()

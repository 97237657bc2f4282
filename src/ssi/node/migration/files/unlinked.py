# SPDX-License-Identifier: GPL-2.0-or-later
"""Rewrites CRIU's images so that the target finds files that have been unlinked or renamed.

CRIU calls a file without any name a ghost file. The plugin keeps CRIU from copying such a file
(native/criu/unlinked.c), and the image instead gives the handle by which the target opens the
same file. The file exists while it is open on any node, and the frozen process keeps it open.

If an unlinked file has another name, the plugin keeps CRIU from adding a link to it, and the image
gets that name instead. sem_open creates such files.

A file may also lose its name during the migration, so the images give the inode for each name. The
field numbers are those of CRIU's images/*.proto.
"""

from __future__ import annotations

import itertools
import os
import re
import stat
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from ssi.node.base.smallfiles import read_bytes
from ssi.node.migration.criu import rewrite
from ssi.node.migration.criu.criu import BY_INODE
from ssi.node.migration.criu.images import CriuImage, Fields, edit, read
from ssi.node.migration.criu.rewrite import FILE_ID, NAME, REGULAR, SIZE, copy_entry
from ssi.node.migration.files.links import DELETED, find_link
from ssi.node.userland.root import SYSROOT
from ssi.node.userland.rootfiles import identify

BY_HANDLE = "/.ssi-handle:"

_REMAPS = "remap-fpath.img"
_REMAP_OF, _REMAP_BY, _REMAP_TYPE = 1, 2, 3
_LINKED, _GHOST = 0, 1
_MODE = 10
_PROGRAM, _MAPPINGS = 12, 14
_BEGIN = 1
_END = 2
_MAPPED = 4
_STATUS = 7
_OF_FILE = 1 << 6 | 1 << 7
"""In the status of a mapping."""
_UNLINKED = re.compile(r"\S+ \S+ \S+ \S+ (\d+) +(/.*) \(deleted\)")


def find_names(pids: Sequence[int], directory: Path) -> None:
    """Let the target find the unlinked files of a frozen process; raises CannotMove, OSError.

    A nameless file outside the root file system remains a ghost file of CRIU's.
    """
    if not (directory / _REMAPS).exists():
        return
    remaps, files = CriuImage(directory / _REMAPS), CriuImage(directory / "files.img")
    names = {name: inode for pid in pids for name, inode in _list_unlinked(pid).items()}
    links = list_links(pids, directory)
    by_id = {entry.number(FILE_ID): entry for entry in files.entries}
    solved, given = set(), set()
    for remap in remaps.entries:
        number, kind = remap.number(_REMAP_OF), remap.number(_REMAP_TYPE)
        entry = by_id.get(number, Fields())
        if kind == _GHOST and entry.has(REGULAR):
            # A removed working directory has no such link: CRIU recreates the directory on the
            # target.
            link = links.get(number)
            if link is None or not _is_of_root(link):
                continue
            for file in entry.inner(REGULAR):
                file.set(NAME, f"{BY_HANDLE}{identify(link).partition(':')[2]}".encode())
                file.drop(SIZE)
        elif kind == _LINKED:
            for file in entry.inner(REGULAR):
                name = os.fsdecode(file.text(NAME))
                file.set(NAME, os.fsencode(find_link(pids[0], name, names.get(name, 0))))
            given.add(remap.number(_REMAP_BY))
        elif kind != _GHOST:
            continue
        # A file whose entry is no longer regular stays on the source.
        solved.add(remap)
    remaps.entries = [one for one in remaps.entries if one not in solved]
    files.entries = [one for one in files.entries if one.number(FILE_ID) not in given]
    remaps.save()
    files.save()


def add_inodes(pids: Sequence[int], directory: Path) -> None:
    """Make the target identify frozen processes' GFS2 files by inode; raises OSError.

    CRIU would compare the size, which other processes may change, and which another file may share.
    """
    files, root = CriuImage(directory / "files.img"), SYSROOT.stat().st_dev
    left = {entry.number(FILE_ID): entry for entry in files.entries if _is_regular(entry)}
    for pid in pids:
        if not left:
            break  # forks have the same files
        for number, link in _list_links(pid, directory).items():
            if (entry := left.pop(number, None)) and (status := Path(link).stat()).st_dev == root:
                _add_inode(entry, status.st_ino)
    files.save()


def _is_regular(entry: Fields) -> bool:
    """Check the mode, because CRIU uses the type REGULAR for devices and directories too."""
    return stat.S_ISREG(Fields(entry.text(REGULAR)).number(_MODE))


def _add_inode(entry: Fields, inode: int) -> None:
    for file in entry.inner(REGULAR):
        if not file.text(NAME).startswith(BY_HANDLE.encode()):
            file.set(NAME, f"/{BY_INODE}{inode}".encode() + file.text(NAME))
            file.drop(SIZE)


def _list_unlinked(pid: int) -> dict[str, int]:
    """Return the inodes of a process's unlinked files, by their former names."""
    lines = os.fsdecode(read_bytes(f"/proc/{pid}/maps")).splitlines()
    found = {match[2]: int(match[1]) for line in lines if (match := _UNLINKED.fullmatch(line))}
    for path in Path(f"/proc/{pid}/fd").iterdir():
        if (name := os.readlink(path)).endswith(DELETED):
            found[name.removesuffix(DELETED)] = path.stat().st_ino
    return found


def _is_of_root(link: str) -> bool:
    status = Path(link).stat()
    return stat.S_ISREG(status.st_mode) and status.st_dev == SYSROOT.stat().st_dev


def list_links(pids: Sequence[int], directory: Path) -> dict[int, str]:
    """Return a link in /proc that refers to the file, for each file entry."""
    return {entry: link for pid in pids for entry, link in _list_links(pid, directory).items()}


def _list_links(pid: int, directory: Path) -> dict[int, str]:
    found = {
        entry: f"/proc/{pid}/fd/{fd}"
        for fd, (entry, _) in rewrite.list_files(directory, pid).items()
    }
    for memory in read(directory, f"mm-{pid}.img"):
        for mapping in map(Fields, memory.texts(_MAPPINGS)):
            begin, end = mapping.number(_BEGIN), mapping.number(_END)
            if mapping.number(_STATUS) & _OF_FILE:
                link = f"/proc/{pid}/map_files/{begin:x}-{end:x}"
                found.setdefault(mapping.number(_MAPPED), link)
        found.setdefault(memory.number(_PROGRAM), f"/proc/{pid}/exe")
    return found


def keep_mapped(directory: Path, entries: Collection[int]) -> None:
    """Give the mappings and the program file entries of their own instead of `entries`.

    CRIU has one entry for a file that a process has both open and mapped. The descriptor may stay
    with the ghost; the mapping migrates.
    """
    files = CriuImage(directory / "files.img")
    by_id = {entry.number(FILE_ID): entry for entry in files.entries}
    regular = sorted(one for one in by_id.keys() & entries if by_id[one].has(REGULAR))
    others = dict(zip(regular, itertools.count(max(by_id) + 1)))
    used = _use_others(directory, others) if others else set()
    if not used:
        return
    files.entries += [copy_entry(by_id[number], others[number]) for number in sorted(used)]
    files.save()
    if (directory / _REMAPS).exists():
        remaps = CriuImage(directory / _REMAPS)
        for remap in [one for one in remaps.entries if one.number(_REMAP_OF) in used]:
            remaps.entries.append(mapped := Fields(remap.dump()))
            mapped.set(_REMAP_OF, others[remap.number(_REMAP_OF)])
        remaps.save()


def _use_others(directory: Path, others: Mapping[int, int]) -> set[int]:
    """Replace the file entries of mappings and program by others; return which were replaced."""
    used: set[int] = set()

    def choose(message: Fields, field: int) -> None:
        if (entry := message.number(field)) in others:
            used.add(entry)
            message.set(field, others[entry])

    for memory in edit(directory, "mm-*.img"):
        choose(memory, _PROGRAM)
        for mapping in memory.inner(_MAPPINGS):
            if mapping.number(_STATUS) & _OF_FILE:
                choose(mapping, _MAPPED)
    return used

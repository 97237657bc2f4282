# SPDX-License-Identifier: GPL-2.0-or-later
"""Files that have lost the name by which they were opened, in CRIU's images.

CRIU calls a file without any name a ghost file. The preloaded code keeps CRIU from copying such a
file (native/criu/unlinked.c), so the image gives the handle by which the target opens the same
file. The file exists while open on any node, and the held process keeps the file open until then.
CRIU adds a link to a file that has another name, but that link is gone before the restore: the
image gets an existing name instead. sem_open makes such files.

A file may also lose its name during the move, so the images give the inode behind each name.

The numbers are of CRIU's images/*.proto.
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
    """Let the target find the unlinked files of a held process; raises CannotMove, OSError.

    A nameless file outside the root stays a ghost file of CRIU's.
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
    """Have the target know a held process's files of the root by inode; raises OSError.

    CRIU would go by the size, which other processes may change, and another file may have.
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
    """CRIU has entries of that type for devices and directories, too."""
    return stat.S_ISREG(Fields(entry.text(REGULAR)).number(_MODE))


def _add_inode(entry: Fields, inode: int) -> None:
    for file in entry.inner(REGULAR):
        if not file.text(NAME).startswith(BY_HANDLE.encode()):
            file.set(NAME, f"/{BY_INODE}{inode}".encode() + file.text(NAME))
            file.drop(SIZE)


def _list_unlinked(pid: int) -> dict[str, int]:
    """Return the inodes of files that a process has, by the names that they have no more."""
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
    """Return a link in /proc that leads to the file, for each file entry."""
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
    with the ghost; the mapping goes along.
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

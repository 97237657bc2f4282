# SPDX-License-Identifier: GPL-2.0-or-later
"""The command lines of mount(8) and umount(8), as far as ssid acts on them. No I/O."""

from __future__ import annotations

import getopt
from collections.abc import Mapping, Sequence

from ssi.common.wire import Value

_COMMON = {
    "a": "all", "c": "no-canonicalize", "h": "help", "n": "no-mtab", "v": "verbose",
    "V": "version", "N:": "namespace=",
}  # fmt: skip
MOUNT = _COMMON | {
    "B": "bind", "R": "rbind", "r": "read-only", "w": "rw", "m": "mkdir", "f": "fake",
    "l": "show-labels", "s": "sloppy", "o:": "options=", "t:": "types=", "L:": "label=",
    "U:": "uuid=", "": "source=", " ": "target=",
}  # fmt: skip
UMOUNT = _COMMON | {
    "l": "lazy", "f": "force", "R": "recursive", "d": "detach-loop", "q": "quiet", "": "fake",
}  # fmt: skip

_AS_OPTION = {
    "bind": "bind", "rbind": "rbind", "read-only": "ro", "rw": "rw", "mkdir": "X-mount.mkdir",
}  # fmt: skip
_AS_TAG = {"label": "LABEL=", "uuid": "UUID=", "source": ""}


class Words(Value):
    """A command line."""

    flags: Mapping[str, str]
    """The flags by their long names, with their values."""
    options: str
    """The values of all -o, and the flags that stand for options."""
    operands: Sequence[str]

    @property
    def changes_nothing(self) -> bool:
        """Whether the command leaves this node's mounts alone."""
        lists = not self.operands and "all" not in self.flags
        return lists or not {"help", "version", "fake", "namespace"}.isdisjoint(self.flags)

    def selects(self, kind: str) -> bool:
        """Return whether -a mounts this type: -t lists the types, or after "no" the others."""
        types = self.flags.get("types", "no")
        is_listed = kind in {one.removeprefix("no") for one in types.split(",")}
        return kind != "swap" and is_listed != types.startswith("no")


def parse_words(argv: Sequence[str], known: Mapping[str, str]) -> Words | None:
    """Return a command line of MOUNT or UMOUNT; None if it has a flag that is not known."""
    try:
        pairs, operands = getopt.gnu_getopt(
            list(argv), "".join(known).replace(" ", ""), list(known.values())
        )
    except getopt.GetoptError:
        return None
    names = {f"-{short.rstrip(':')}": name.rstrip("=") for short, name in known.items()}
    named = [(names.get(flag, flag[2:]), value) for flag, value in pairs]
    options = [
        _AS_OPTION.get(name, value) for name, value in named if name in {"options", *_AS_OPTION}
    ]
    sources = [_AS_TAG[name] + value for name, value in named if name in _AS_TAG]
    targets = [value for name, value in named if name == "target"]
    return Words(dict(named), ",".join(options), [*sources, *operands, *targets])

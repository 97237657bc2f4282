# SPDX-License-Identifier: GPL-2.0-or-later
"""Safe names for files on UML's command line, which splits paths at spaces, commas and colons."""

from __future__ import annotations

import contextlib
import dataclasses
from pathlib import Path

from ssi.host.nodes.specs import Disk
from ssi.host.paths import is_plain


class PlainLinks(contextlib.ExitStack):
    """Symbolic links that last until the end of the block."""

    def __init__(self, prefix: Path) -> None:
        """The links' paths begin with `prefix`, which must be plain."""
        super().__init__()
        self._prefix = prefix

    def name(self, path: Path, suffix: str) -> Path:
        """Return `path` if it is plain, else a link to `path` whose name ends with `suffix`."""
        if is_plain(path):
            return path
        link = self._prefix.with_name(f"{self._prefix.name}.{suffix}")
        link.symlink_to(path.absolute())
        self.callback(link.unlink, missing_ok=True)
        return link

    def name_disk(self, disk: Disk, suffix: str) -> Disk:
        """Return `disk` with a plain path."""
        return dataclasses.replace(disk, path=self.name(disk.path, suffix))

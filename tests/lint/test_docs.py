# SPDX-License-Identifier: GPL-2.0-or-later
"""Named pages and the paths in HACKING.md exist, and a test types each page with commands.

test_site.py checks the links.
"""

from __future__ import annotations

import re

from ssi.host.paths import TOP
from support.howto import PAGES, SOFTWARE, read_steps
from support.tree import list_files

NAMED_PAGE = re.compile(rb"\bdocs/([\w/-]+\.md)\b")
RELATIVE_PATH = re.compile(r"(?<![\w./~-])([\w-]+)/[\w./-]*\w")


def test_named_pages_exist() -> None:
    missing = [
        f"{path.relative_to(TOP)}: {name}"
        for path in list_files()
        for name in map(bytes.decode, NAMED_PAGE.findall(path.read_bytes()))
        if not (TOP / "docs" / name).exists()
    ]
    assert not missing


def test_paths_in_hacking_exist() -> None:
    """Check each path that starts with a directory of the source tree."""
    directories = {path.relative_to(TOP).parts[0] for path in list_files()}
    found = RELATIVE_PATH.finditer((TOP / "HACKING.md").read_text())
    paths = [match[0] for match in found if match[1] in directories]
    assert paths
    assert not [path for path in paths if not (TOP / path).exists()]


def test_each_page_with_prompts_is_typed() -> None:
    pages = {page for page in (TOP / "docs").rglob("*.md") if any(read_steps(page))}
    assert pages == {*PAGES, SOFTWARE}

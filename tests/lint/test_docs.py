# SPDX-License-Identifier: GPL-2.0-or-later
"""Links and names of pages lead somewhere, and a test types each page that has commands."""

from __future__ import annotations

import re
from pathlib import Path

from ssi.host.paths import TOP
from support.howto import PAGES, SOFTWARE, read_steps
from support.tree import list_files

LINK = re.compile(r"\]\((?!\w+:)([^)#\s]*)(?:#([^)\s]*))?\)")
CODE = re.compile(r"^```.*?^```|^    [^\n]*|`[^`\n]*`", re.MULTILINE | re.DOTALL)
NAMED_PAGE = re.compile(rb"\bdocs/([\w/-]+\.md)\b")

MARKDOWN = [path for path in list_files() if path.suffix == ".md"]


def read_anchors(page: Path) -> set[str]:
    """Return the anchors of the page's headings, as GitHub makes them."""
    headings = re.findall(r"^#+ (.+)", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings}


def test_relative_links_resolve() -> None:
    broken = []
    for page in MARKDOWN:
        for link in LINK.finditer(CODE.sub("", page.read_text())):
            target = page.parent / link[1] if link[1] else page
            if not target.exists() or (link[2] and link[2] not in read_anchors(target)):
                broken.append(f"{page.relative_to(TOP)}: {link[0]}")
    assert not broken


def test_named_pages_exist() -> None:
    missing = [
        f"{path.relative_to(TOP)}: {name}"
        for path in list_files()
        for name in map(bytes.decode, NAMED_PAGE.findall(path.read_bytes()))
        if not (TOP / "docs" / name).exists()
    ]
    assert not missing


def test_each_page_with_prompts_is_typed() -> None:
    pages = {page for page in (TOP / "docs").rglob("*.md") if any(read_steps(page))}
    assert pages == {*PAGES, SOFTWARE}

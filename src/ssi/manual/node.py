# SPDX-License-Identifier: GPL-2.0-or-later
"""The pages of a node. The build of the root runs `python -m ssi.manual.node HEADER DIRECTORY`."""

from __future__ import annotations

import importlib
import pkgutil
import re
import sys
import textwrap
from pathlib import Path

from ssi.manual.page import Sections, add_parser, read_texts, write_pages
from ssi.node.daemon import applets

DECLARATION = re.compile(r"/\*(.*)\*/\n(.*\);)", re.DOTALL)


def describe_header(header: str) -> Sections:
    """Return the functions of ssi.h with their comments, and the types."""
    functions, types = [], []
    for block in header.split("\n\n"):
        if found := DECLARATION.fullmatch(block):
            comment = " ".join(word for word in found[1].split() if word != "*")
            functions.append(f"{found[2]} :: {comment}")
        elif block.endswith(";"):
            types.append(textwrap.indent(block.expandtabs(4), "  "))
    return {"FUNCTIONS": "\n".join(functions), "TYPES": "\n\n".join(types)}


def list_pages(header: Path) -> dict[str, Sections]:
    """Return all pages. An applet module names its commands' parsers in PARSERS."""
    pages = read_texts("node.toml")
    for module in pkgutil.iter_modules(applets.__path__, f"{applets.__name__}."):
        for make in getattr(importlib.import_module(module.name), "PARSERS", ()):
            parser = make()
            pages[f"{parser.prog}.1"] = add_parser(pages[f"{parser.prog}.1"], parser)
    pages["libssi.3"] = describe_header(header.read_text(encoding="utf-8")) | pages["libssi.3"]
    return pages


if __name__ == "__main__":
    write_pages(list_pages(Path(sys.argv[1])), Path(sys.argv[2]))

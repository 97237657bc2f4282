# SPDX-License-Identifier: GPL-2.0-or-later
"""The manual pages of the host and of the nodes."""

from __future__ import annotations

import argparse
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from ssi.cli import manual
from ssi.cli.main import make_parser
from ssi.host.build import compiled
from ssi.host.paths import NATIVE
from ssi.manual import node
from ssi.manual.page import add_parser, render_page

HEADER = NATIVE / "libssi/ssi.h"
HOST, NODE = manual.list_host_pages(), node.list_pages(HEADER)


@pytest.mark.parametrize("page", [*HOST, *NODE])
def test_a_page_formats_and_its_references_exist(page: str) -> None:
    pages = HOST if page in HOST else NODE
    shown = subprocess.run(
        ["groff", "-man", "-Tutf8", "-P-cbou", "-ww"],
        input=render_page(page, pages[page]),
        capture_output=True,
        text=True,
        check=True,
    )
    assert not shown.stderr
    assert "SYNOPSIS" in shown.stdout
    assert " :: " not in shown.stdout
    for name, section in re.findall(r"(\S+)\((\d)\)", pages[page]["SEE ALSO"]):
        assert f"{name}.{section}" in pages


def test_a_parser_gives_synopsis_and_options() -> None:
    parser = argparse.ArgumentParser("copy", add_help=False)
    parser.add_argument("file", nargs="+")
    parser.add_argument("--to", choices=(1, 2), required=True)
    parser.add_argument("--hidden", help=argparse.SUPPRESS)
    either = parser.add_mutually_exclusive_group()
    either.add_argument("-a", action="store_true")
    either.add_argument("-n", "--count", default=3, help="copies (%(default)s)")
    page = add_parser({}, parser)
    assert page["SYNOPSIS"].strip() == "copy --to {1,2} [-a | -n COUNT] FILE [FILE ...]"
    assert page["OPTIONS"] == "-n, --count COUNT :: copies (3)"


def test_each_command_of_a_node_has_a_page() -> None:
    paths = (*compiled.LINKS, *(product.name for product in compiled.PRODUCTS))
    # /usr/local/bin has wrappers, whose tools have their own pages.
    commands = [path for path in paths if "bin/" in path and "local/" not in path]
    assert {f"{Path(path).name}.1" for path in commands} <= set(NODE)


def test_libssi_has_each_function_of_the_header() -> None:
    declared = re.findall(r"^\w.*\);$", HEADER.read_text(), re.MULTILINE)
    listed = NODE["libssi.3"]["FUNCTIONS"].splitlines()
    assert [line.partition(" :: ")[0] for line in listed] == declared


def test_the_examples_of_the_host_parse() -> None:
    parser = make_parser()
    for text in HOST.values():
        for words in re.findall(r"^  ssi (.*)", text["EXAMPLES"], re.MULTILINE):
            assert parser.parse_args(shlex.split(words, comments=True)).run

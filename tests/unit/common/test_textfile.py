# SPDX-License-Identifier: GPL-2.0-or-later
"""Files as editors save them are read alike."""

from __future__ import annotations

import codecs
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

from ssi.common.textfile import decode_text, split_lines
from ssi.host.config import read_config
from ssi.host.paths import TOP
from ssi.node.cluster.state.inittab import parse_inittab

CONFIG = '# Köln\'s own\nKERNEL=/k/linux\nROOT="/my images/r"\t# tab\n'
INITTAB = "# Köln's own\nid:3:initdefault:\nsv:3:respawn@1-2:/bin/service\t'a b'\n"

SAVED: dict[str, Callable[[str], bytes]] = {
    "UTF-8 with a mark": lambda text: codecs.BOM_UTF8 + text.encode(),
    "UTF-16": lambda text: text.encode("utf-16"),
    "UTF-16, the other order": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
    "UTF-32": lambda text: text.encode("utf-32"),
    "Latin-1": lambda text: text.encode("latin-1"),
    "Windows's dots in a comment": lambda text: text.encode().replace(
        b"own", b"own \x85 KERNEL=/x"
    ),
    "Windows's lines": lambda text: text.replace("\n", "\r\n").encode(),
    "lines of an old Mac": lambda text: text.replace("\n", "\r").encode(),
    "a last line without an end": lambda text: text.removesuffix("\n").encode(),
}


@pytest.mark.parametrize("save", SAVED.values(), ids=SAVED.keys())
def test_what_editors_save_means_the_same(save: Callable[[str], bytes], tmp_path: Path) -> None:
    path = tmp_path / "ssiuml.conf"
    path.write_bytes(save(CONFIG))
    config = read_config(path)
    assert (config.kernel, config.root) == (Path("/k/linux"), Path("/my images/r"))
    table = parse_inittab(decode_text(save(INITTAB)))
    assert table == parse_inittab(INITTAB)
    assert not table.faults


def test_bytes_of_another_encoding_are_kept() -> None:
    assert split_lines(decode_text(b"a\x0cb\nj\xf6rg\r\n")) == ["a\x0cb", "j\udcf6rg", ""]
    assert os.fsencode(decode_text(b"/home/j\xf6rg")) == b"/home/j\xf6rg"


def test_the_locale_does_not_matter(tmp_path: Path) -> None:
    path = tmp_path / "ssiuml.conf"
    path.write_text(CONFIG, encoding="utf-8")
    script = "import sys, pathlib, ssi.host.config as c; c.read_config(pathlib.Path(sys.argv[1]))"
    environment = {"PYTHONPATH": str(TOP / "src"), "LC_ALL": "C", "PYTHONUTF8": "0"}
    subprocess.run([sys.executable, "-c", script, path], env=environment, check=True)

# SPDX-License-Identifier: GPL-2.0-or-later
"""The kernel's compiler with precompiled headers gives the results of plain gcc."""

from __future__ import annotations

import shutil
import subprocess

import pytest

from ssi.host.build.source import HEADERS

SHARED = """\
#ifndef SHARED_H
#define SHARED_H
#ifndef pr_fmt
#define pr_fmt(text) text
#endif
#ifdef DEBUG
#define MODE "debug"
#else
#define MODE "plain"
#endif
extern int taken;
#endif
"""
USES = "#include <shared.h>\nconst char *text = pr_fmt(MODE);\n"


@pytest.mark.parametrize(
    ("text", "flags", "way"),
    [
        (f'#define pr_fmt(text) KBUILD_MODNAME ": " text\n{USES}', [], "precompiled"),
        ("int includes_nothing;\n", [], "precompiled"),
        (f"#define DEBUG\n{USES}", [], "plain"),
        (USES, ["-DDEBUG"], "plain"),
        ("char taken = 1;\n", [], "plain"),
    ],
    ids=["a prefix", "no include", "a macro", "a flag", "a name that is taken"],
)
def test_the_object_is_the_same_and_make_knows_its_headers(tmp_path, text, flags, way):
    headers = shutil.copytree(HEADERS, tmp_path / "headers")
    for name in "headers/made", "fs":
        (tmp_path / name).mkdir()
    (headers / "first.h").write_text("")
    (headers / "core.h").write_text("#include <shared.h>\n")
    (tmp_path / "shared.h").write_text(SHARED)
    (tmp_path / "fs/a.c").write_text(text)
    words = ["-Wp,-MMD,a.d", "-I.", "-O2", "-pipe", *flags, '-DKBUILD_MODNAME="a"', "-c", "-o"]
    for compiler, output in ("gcc", "plain.o"), (headers / "cc", "ours.o"):
        subprocess.run([compiler, *words, output, "fs/a.c"], cwd=tmp_path, check=True)
    assert (tmp_path / "ours.o").read_bytes() == (tmp_path / "plain.o").read_bytes()
    needs = (tmp_path / "a.d").read_text()
    assert ("core.h" in needs and "shared.h" in needs) == (way == "precompiled")

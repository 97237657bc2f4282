# SPDX-License-Identifier: GPL-2.0-or-later
"""Write the files that come from linux/ssi.h: `kernel_interface.py TOP`, or `make reference`."""

from __future__ import annotations

import ast
import re
import struct
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from ssi.host.build.native import compile_program
from ssi.host.paths import INTERFACE, TOP

UNVERSIONED = TOP / "src/ssi/node/base/unversioned.py"

MODULE = '''\
# SPDX-License-Identifier: GPL-2.0-or-later
"""The constants and structures of linux/ssi.h, without their prefixes. That header explains them.

`make reference` writes this module. Do not edit it.
"""

from struct import Struct
'''

RENUMBERED = """\
/* SPDX-License-Identifier: GPL-2.0-or-later */
/* `make reference` writes this file from src/ssi/node/base/unversioned.py. Do not edit it. */
#ifndef SSI_RENUMBERED_H
#define SSI_RENUMBERED_H

#include <linux/ssi.h>

static inline unsigned long unversioned_number(unsigned long number)
{{
\tswitch (number) {{
{cases}\tdefault:
\t\treturn number;
\t}}
}}

#endif
"""

PAGE = """\
<!-- `make reference` writes this page from the code. Do not edit it. -->

# The kernel interface

This page shows the header `linux/ssi.h`, which defines every constant and structure that SSI's
[kernel patches](../internals/kernel.md#the-interface) add for user space. Only SSI's own programs
use this interface, and it is not among the [promised ones](../compatibility.md#interfaces).
"""

CODES = {"char": "s", "uint8_t": "s", "uint16_t": "H", "int32_t": "i", "uint32_t": "I"}
CODES |= {"int64_t": "q", "uint64_t": "Q"}


def strip_comments(text: str) -> str:
    """Return C without its comments."""
    return re.sub(r"(?s)/\*.*?\*/", "", text)


def evaluate(expressions: list[str]) -> dict[str, int]:
    """Return the values that the C compiler gives to expressions."""
    calls = "".join(f'printf("%llu\\n", (unsigned long long)({one}));' for one in expressions)
    with tempfile.TemporaryDirectory() as scratch:
        source, program = Path(scratch, "values.c"), Path(scratch, "values")
        source.write_text(f"#include <linux/ssi.h>\n#include <stdio.h>\nint main() {{{calls}}}")
        compile_program(source, program)
        printed = subprocess.run([program], capture_output=True, check=True).stdout
    return dict(zip(expressions, map(int, printed.split()), strict=True))


def list_codes(body: str, values: Mapping[str, int]) -> Iterator[str]:
    """Yield the format code of each field but a flexible array. A nested structure is bytes."""
    for kind, names in re.findall(r"((?:struct )?\w+) ([^;]+);", body):
        for name in names.split(","):
            count = name.partition("[")[2].removesuffix("]")
            if not name.endswith("[]"):
                yield count + CODES[kind] if kind in CODES else f"{values[f'sizeof({kind})']}s"


def render_module(header: str) -> Iterator[str]:
    """Yield the lines of the Python module."""
    constants = dict(re.findall(r"(?m)^#define (SSI_\w+)\s+(.*\S)", strip_comments(header)))
    bodies = dict(re.findall(r"(?ms)^(struct ssi_\w+) \{(.*?)^\}", strip_comments(header)))
    numbers = [name for name, text in constants.items() if not text.startswith('"')]
    values = evaluate([*numbers, *(f"sizeof({kind})" for kind in bodies)])
    yield MODULE
    for name, text in constants.items():
        literal = text if name not in values or text.isdigit() else f"0x{values[name]:X}"
        yield f"{name.removeprefix('SSI_')} = {literal}"
    yield ""
    for kind, body in bodies.items():
        layout = "=" + "".join(list_codes(body, values))
        if struct.calcsize(layout) != values[f"sizeof({kind})"]:
            sys.exit(f"{kind} has padding; fill it with a field")
        yield f'{kind.removeprefix("struct ssi_")} = Struct("{layout}")'


def render_renumbered() -> str:
    """Return unversioned.NUMBERS in C. An import would need the module that is being written."""
    [table] = (
        one.value
        for one in ast.parse(UNVERSIONED.read_bytes()).body
        if isinstance(one, ast.Assign) and ast.unparse(one.targets[0]) == "NUMBERS"
    )
    pairs = re.findall(r"uapi\.(\w+): (\d+)", ast.unparse(table))
    cases = (f"\tcase SSI_{name}:\n\t\treturn {int(old):#x};\n" for name, old in pairs)
    return RENUMBERED.format(cases="".join(cases))


def render_page(header: str) -> Iterator[str]:
    """Yield the lines of the reference page: each section's text, and then its definitions."""
    yield PAGE
    for section in header.removesuffix("#endif\n").split("/**\n * DOC: ")[1:]:
        comment, _, code = section.partition(" */\n")
        yield "## " + re.sub(r"(?m)^ \* ?", "", comment)
        yield f"```c\n{code.strip().expandtabs()}\n```\n"


def main(top: Path) -> None:
    """Write the files at their places below `top`."""
    header = INTERFACE.read_text()
    files = {
        "src/ssi/common/uapi.py": "\n".join(render_module(header)) + "\n",
        "native/lib/renumbered.h": render_renumbered(),
        "docs/reference/kernel-interface.md": "\n".join(render_page(header)),
    }
    for name, text in files.items():
        (top / name).parent.mkdir(parents=True, exist_ok=True)
        (top / name).write_text(text)


if __name__ == "__main__":
    main(Path(sys.argv[1]))

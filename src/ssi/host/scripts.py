# SPDX-License-Identifier: GPL-2.0-or-later
"""Shell scripts that lie beside the modules that use them, where shellcheck sees them."""

from __future__ import annotations

from pathlib import Path


def read_script_beside(module_file: str, name: str) -> str:
    """Return the script `name` without its heading; the text begins with the first empty line."""
    text = Path(module_file).with_name(name).read_text()
    return text[text.index("\n\n") + 1 :]

# SPDX-License-Identifier: GPL-2.0-or-later
"""What differs between the roots of distributions. The functions run by `in_userland`."""

from __future__ import annotations

import logging
import os
import shlex
import shutil
from pathlib import Path

from ssi.common.tools import IMAGE_VARIABLES, PATH, TOOLS

logger = logging.getLogger(__name__)

_PROGRAMS = {
    "login": "the root has no login: ssi's own knows no PAM",
    "bash": "the root has no bash: bash-ll and the monitors run sh",
    "python3": "the root has no Python: only ssi's own imports ssi.api",
}


def _has_own(name: str) -> bool:
    path = shutil.which(name, path=PATH)
    return path is not None and not Path(path).resolve().is_relative_to(TOOLS)


def list_features() -> list[tuple[str, bool, str]]:
    """Return the root's features: the name, its presence, and the effect of its absence."""
    hooks = "the root has no package hooks: type `telinit q` after the installation of a service"
    return [
        *((name, _has_own(name), effect) for name, effect in _PROGRAMS.items()),
        ("hooks", Path("/etc/dpkg/dpkg.cfg.d/ssi").exists(), hooks),
    ]


def read_variables() -> dict[str, str]:
    """Return the root's shell, and the variables of the image from which the root was made."""
    found = {"SHELL": "/bin/bash" if os.access("/bin/bash", os.X_OK) else "/bin/sh"}
    try:
        words = shlex.split(os.fsdecode(Path(IMAGE_VARIABLES).read_bytes()), comments=True)
        found |= dict(word.split("=", 1) for word in words if "=" in word)
    except FileNotFoundError:
        pass
    except (OSError, ValueError) as error:
        logger.warning("commands lack the variables of %s: %s", IMAGE_VARIABLES, error)
    return found

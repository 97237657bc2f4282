# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi resume`: let a paused cluster go on. No timeout has passed, and the date catches up."""

from __future__ import annotations

from functools import partial

from ssi.cli import pause

add_arguments = pause.add_arguments
run = partial(pause.run, paused=False)

# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi uncordon`: let a node work again. The services that prefer the node return to it."""

from __future__ import annotations

from functools import partial

from ssi.cli import cordon

add_arguments = cordon.add_arguments
run = partial(cordon.run, verb="uncordon")

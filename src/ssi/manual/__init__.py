# SPDX-License-Identifier: GPL-2.0-or-later
"""Manual pages, made from the parsers and from the texts in host.toml and node.toml."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The monitor for terminals: `ssi top` on the host, `cluster top` in a node."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The applets, which answer the programs of the userland: see ssi.node.userland.local."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""What answers the programs of the userland: see ssi.node.local."""

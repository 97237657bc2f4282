# SPDX-License-Identifier: GPL-2.0-or-later
"""The load leveller: work spreads over the nodes by itself."""

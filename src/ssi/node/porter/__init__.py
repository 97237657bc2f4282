# SPDX-License-Identifier: GPL-2.0-or-later
"""The porter: it has done what nodes do to each other's objects."""

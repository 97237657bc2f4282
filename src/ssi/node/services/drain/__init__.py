# SPDX-License-Identifier: GPL-2.0-or-later
"""Emptying a node: families move, services start elsewhere, and disks are handed over."""

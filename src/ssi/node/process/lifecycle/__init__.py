# SPDX-License-Identifier: GPL-2.0-or-later
"""The process table's decisions, without I/O: records, events and effects (table.py)."""

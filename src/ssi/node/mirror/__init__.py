# SPDX-License-Identifier: GPL-2.0-or-later
"""A root on the own disks of two nodes; docs/decisions/machines.md has the rules."""

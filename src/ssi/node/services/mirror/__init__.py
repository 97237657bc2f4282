# SPDX-License-Identifier: GPL-2.0-or-later
"""A root on the own disks of two nodes; docs/internals/machines.md has the rules."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The virtual network: a switch in user space, its faults, its uplinks."""

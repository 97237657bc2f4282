# SPDX-License-Identifier: GPL-2.0-or-later
"""Cluster addresses, which reach programs on all nodes."""

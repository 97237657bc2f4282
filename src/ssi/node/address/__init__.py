# SPDX-License-Identifier: GPL-2.0-or-later
"""Cluster addresses, which lead to programs on all nodes."""

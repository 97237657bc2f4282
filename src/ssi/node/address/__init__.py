# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's address: one that leads to programs on all nodes."""

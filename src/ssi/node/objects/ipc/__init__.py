# SPDX-License-Identifier: GPL-2.0-or-later
"""System V IPC: one space of keys and identifiers over all nodes."""

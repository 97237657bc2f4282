# SPDX-License-Identifier: GPL-2.0-or-later
"""Checkpoints: a process in a file, and its restart."""

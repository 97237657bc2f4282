# SPDX-License-Identifier: GPL-2.0-or-later
"""Kernel, ramdisk and root: what is stale, why, and how it is made."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Kernel, ramdisk and root: finding stale images, explaining why, and building them."""

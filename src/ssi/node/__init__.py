# SPDX-License-Identifier: GPL-2.0-or-later
"""The code that runs in a node, from the ramdisk."""

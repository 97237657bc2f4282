# SPDX-License-Identifier: GPL-2.0-or-later
"""What runs in a node, from the ramdisk."""

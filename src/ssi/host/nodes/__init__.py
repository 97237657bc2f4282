# SPDX-License-Identifier: GPL-2.0-or-later
"""What all drivers of virtual nodes have in common, and the interface that each implements."""

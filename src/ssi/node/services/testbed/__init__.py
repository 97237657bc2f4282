# SPDX-License-Identifier: GPL-2.0-or-later
"""What a virtual node offers to people who test and debug software in it."""

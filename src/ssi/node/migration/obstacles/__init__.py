# SPDX-License-Identifier: GPL-2.0-or-later
"""The reasons why a process cannot move."""

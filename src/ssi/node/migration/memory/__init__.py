# SPDX-License-Identifier: GPL-2.0-or-later
"""A process's memory, before and after the process runs on the target."""

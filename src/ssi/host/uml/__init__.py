# SPDX-License-Identifier: GPL-2.0-or-later
"""One User-Mode Linux kernel as a process."""

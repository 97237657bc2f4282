# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver that runs each node as a User-Mode Linux kernel, in processes of the host."""

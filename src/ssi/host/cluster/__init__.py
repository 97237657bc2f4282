# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster on this host: its supervisor, its client, its disks, and what the three share."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""A root over the network: the mirror of two nodes' own disks, and the disk of far nodes."""

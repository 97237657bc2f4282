# SPDX-License-Identifier: GPL-2.0-or-later
"""The life of one process on three nodes, in simulated time.

The process table, its drivers, `onnode`, signals and the source's steps of a move are the
product's own code. The kernel, the ghost's program, CRIU, the target's side of a move and the
network are models.
"""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The lives of a process and its descendants on three nodes, in simulated time.

The process table, `onnode`, signals, families, both sides of a move and the recovery of a new ssid
are the product's own code. It gets models of the kernel, the launcher, CRIU and the network as its
arguments. The processes have no descriptors, locks or connections.
"""

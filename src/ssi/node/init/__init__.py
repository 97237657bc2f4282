# SPDX-License-Identifier: GPL-2.0-or-later
"""What the cluster has one of: its init, which runs inittab.ssi's entries, events and shutdowns."""

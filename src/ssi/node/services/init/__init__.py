# SPDX-License-Identifier: GPL-2.0-or-later
"""The cluster's one init, which runs inittab.ssi's entries, events and shutdowns."""

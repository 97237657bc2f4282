# SPDX-License-Identifier: GPL-2.0-or-later
"""A move: the departure on the source, and the arrival on the target."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""FIFOs of the shared root: one pipe for all nodes."""

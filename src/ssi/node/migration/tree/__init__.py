# SPDX-License-Identifier: GPL-2.0-or-later
"""What only a family has: its shape, terminals, FIFOs and Unix servers."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Moving processes: what CRIU dumps on one node is restored on another."""

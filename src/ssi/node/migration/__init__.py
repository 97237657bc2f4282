# SPDX-License-Identifier: GPL-2.0-or-later
"""Moving processes: CRIU dumps a process on one node and restores the process on another."""

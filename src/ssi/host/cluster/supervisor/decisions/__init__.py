# SPDX-License-Identifier: GPL-2.0-or-later
"""The supervisor's state machine. No module here does I/O, reads a clock or waits."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""POSIX message queues: one space of names over all nodes."""

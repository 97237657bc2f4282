# SPDX-License-Identifier: GPL-2.0-or-later
"""The one process space: calls that name a process of another node."""

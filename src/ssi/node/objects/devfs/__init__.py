# SPDX-License-Identifier: GPL-2.0-or-later
"""The devices of all nodes, as files on every node."""

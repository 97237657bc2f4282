# SPDX-License-Identifier: GPL-2.0-or-later
"""Devices of all nodes, as files of each."""

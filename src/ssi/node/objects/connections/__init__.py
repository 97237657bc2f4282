# SPDX-License-Identifier: GPL-2.0-or-later
"""Connections of processes that move: their packets follow them."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Internode communication: how the nodes' daemons ask each other (docs/internals/protocol.md)."""

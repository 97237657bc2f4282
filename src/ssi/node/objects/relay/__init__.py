# SPDX-License-Identifier: GPL-2.0-or-later
"""Sockets whose other ends are on other nodes."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive keeps registered programs running, on another node when their node is gone."""

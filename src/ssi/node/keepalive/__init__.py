# SPDX-License-Identifier: GPL-2.0-or-later
"""Keepalive: registered programs are kept running, on another node when theirs is gone."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster on this host: its supervisor and the requests to it."""

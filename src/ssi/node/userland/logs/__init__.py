# SPDX-License-Identifier: GPL-2.0-or-later
"""The sources and outlets of the node's log, besides ssid's own file."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid as a whole: the wiring, a node's boot and leave, and the applets."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""ssid's side of the porter, which performs the calls that nodes make on each other's objects."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""systemd's units, which ssid runs itself: see docs/internals/units.md."""

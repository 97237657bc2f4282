# SPDX-License-Identifier: GPL-2.0-or-later
"""The shared root, and the programs that ssid starts or answers there."""

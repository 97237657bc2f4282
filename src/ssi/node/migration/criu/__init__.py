# SPDX-License-Identifier: GPL-2.0-or-later
"""CRIU as ssid runs it: command lines, the plugin, and the images."""

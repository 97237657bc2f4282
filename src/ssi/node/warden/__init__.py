# SPDX-License-Identifier: GPL-2.0-or-later
"""The warden: on a real machine, this process does the work of virtual nodes' supervisor."""

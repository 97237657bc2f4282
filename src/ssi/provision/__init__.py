# SPDX-License-Identifier: GPL-2.0-or-later
"""The administrator's side of real machines: installing, inviting and removing nodes."""

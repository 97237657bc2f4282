# SPDX-License-Identifier: GPL-2.0-or-later
"""The monitor for browsers: `ssi web`."""

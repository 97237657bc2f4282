# SPDX-License-Identifier: GPL-2.0-or-later
"""Fuzzers of the C programs that parse frames."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs a cluster in virtual time, so that a seed decides the whole run."""

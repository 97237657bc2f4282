# SPDX-License-Identifier: GPL-2.0-or-later
"""A process's open files: their identities, names and locks."""

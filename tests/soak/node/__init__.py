# SPDX-License-Identifier: GPL-2.0-or-later
"""The soak test's programs for nodes. They import only the standard library and `soak.history`."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""What commands, monitors and tests do to a cluster: start it, ask its supervisor, end it."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""Unix sockets that are bound on the shared root: connections from other nodes."""

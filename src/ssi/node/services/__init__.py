# SPDX-License-Identifier: GPL-2.0-or-later
"""The services of the cluster: /proc, init, keepalive, the leveller, addresses, the mirror."""

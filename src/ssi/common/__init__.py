# SPDX-License-Identifier: LGPL-2.1-or-later
"""Code that host and nodes share: errors, node numbers, the wire format."""

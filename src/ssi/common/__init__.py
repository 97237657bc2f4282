# SPDX-License-Identifier: LGPL-2.1-or-later
"""What every part speaks: errors, node numbers, the wire."""

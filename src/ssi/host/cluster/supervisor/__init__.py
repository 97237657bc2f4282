# SPDX-License-Identifier: GPL-2.0-or-later
"""The process that runs a cluster's nodes, and answers at the control socket."""

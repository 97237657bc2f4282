# SPDX-License-Identifier: GPL-2.0-or-later
"""The replicated state: the view, the cluster's init, its registers."""

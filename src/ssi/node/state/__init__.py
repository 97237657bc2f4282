# SPDX-License-Identifier: GPL-2.0-or-later
"""What every member knows alike: the view, the cluster's init, its registers."""

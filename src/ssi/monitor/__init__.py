# SPDX-License-Identifier: GPL-2.0-or-later
"""The part that all monitors share, on the host and in a node: picture, actions and tour."""

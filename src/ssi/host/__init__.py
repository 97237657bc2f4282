# SPDX-License-Identifier: GPL-2.0-or-later
"""The host: builds images, runs virtual nodes, owns clusters."""

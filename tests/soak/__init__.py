# SPDX-License-Identifier: GPL-2.0-or-later
"""The soak test: all features at once under seeded faults. tests/cluster/test_soak.py runs it."""

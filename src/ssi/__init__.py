# SPDX-License-Identifier: LGPL-2.1-or-later
"""A single system image cluster for Linux, in user space."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The clusterwide /proc: a FUSE file system over the kernel's own, in the userland."""

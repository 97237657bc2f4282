# SPDX-License-Identifier: GPL-2.0-or-later
"""One mount table: /etc/fstab, `mount` and `umount` on all nodes, and the free space for `df`."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""What all of ssid uses: tasks, system calls, netlink, FUSE, logs, the line to the host."""

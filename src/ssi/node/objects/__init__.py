# SPDX-License-Identifier: GPL-2.0-or-later
"""Objects that processes of several nodes share: devices, pipes, queues, IPC, sockets."""

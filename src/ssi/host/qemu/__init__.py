# SPDX-License-Identifier: GPL-2.0-or-later
"""The driver that runs each node in a QEMU virtual machine, with KVM if the host has it."""

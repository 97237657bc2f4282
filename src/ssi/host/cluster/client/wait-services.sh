#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Waits until the services have started, and lists those that have failed.

if ! systemctl -q is-system-running --wait; then
	systemctl --failed --no-legend >&2
	exit 1
fi

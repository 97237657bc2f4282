#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Asked by invoke-rc.d, that is by packages: services may be started. /etc/inittab.ssi names their
# nodes, and /usr/lib/lsb/init-functions.d/50-ssi runs them there.
exit 0

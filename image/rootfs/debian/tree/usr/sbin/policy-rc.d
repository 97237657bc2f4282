#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Asked by invoke-rc.d, that is by packages: services may be started. Where they run is said by
# /etc/inittab.ssi, and seen to by /usr/lib/lsb/init-functions.d/50-ssi.
exit 0

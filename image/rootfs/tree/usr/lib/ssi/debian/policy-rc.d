#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Packages may start their services: without this file and /sbin/init, invoke-rc.d starts none.
# invoke-rc.d puts the action in parentheses if the service is disabled.
case "$*" in
    *\(*) exit 101 ;;
esac

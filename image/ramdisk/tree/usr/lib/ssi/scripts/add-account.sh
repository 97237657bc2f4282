#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# add-account.sh USER GROUP: adds a system account, unless it exists.
# DynamicUser= gets a lasting account: its files are on the root, for each node that follows.
getent passwd "$1" >/dev/null && exit
command -v useradd >/dev/null || exec systemd-sysusers --inline "g $2 -" "u $1 -:$2"
groupadd --system --force "$2" && useradd --system -g "$2" -d / -s /usr/sbin/nologin "$1"

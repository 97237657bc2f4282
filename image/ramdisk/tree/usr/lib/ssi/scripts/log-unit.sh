#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# log-unit.sh TAG BIN: sends its input to syslog, with the logger in the directory BIN.
# At a boot, syslogd may start after the unit. The pipe keeps the output for up to 10 s.
# syslogd cuts a message at 1 KiB, header included, so logger splits a line before that.
tries=0
until [ -S /dev/log ] || [ $((tries += 1)) -gt 40 ]; do sleep 0.25; done
exec "$2/logger" --socket-errors=off --size $((990 - ${#1})) -p daemon.info -t "$1"

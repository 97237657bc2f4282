#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# A withdrawn node survives a demote request. Run as root on a test cluster with one GFS2 mount:
#     gfs2-withdrawn-demote.sh DIRECTORY_OF_GFS2
# Read DIRECTORY_OF_GFS2/written on another node at the prompt. A faulty kernel panics.
echo data >"$1/written"
sync "$1/written"
for control in /sys/fs/gfs2/*/withdraw; do echo 1 >"$control"; done
echo 'read the file on another node'
sleep 4 # GFS2 leaves the lockspace after 5 s
echo ok

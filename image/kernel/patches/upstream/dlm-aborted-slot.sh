#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# The journal of a node that fails during a recovery of the DLM is replayed.
# Run as root on a test cluster of two nodes, first on the node with the lower ID, then on the other:
#     dlm-aborted-slot.sh write DIRECTORY_OF_GFS2
#     dlm-aborted-slot.sh read DIRECTORY_OF_GFS2
# Power the first node off at the prompt. A faulty kernel loses the synced file.
lockspace=/sys/kernel/dlm/$(basename /sys/fs/gfs2/*:* | cut -d: -f2)
if [ "$1" = write ]; then
    echo ok >"$2/synced"
    sync "$2/synced"
    echo 0 >"$lockspace/control"
    exit
fi
# This recovery waits in dlm_recover_members_wait(), because the first node does not start it.
echo 0 >"$lockspace/control"
echo 1 >"$lockspace/control"
until [ "$(cat "$lockspace/recover_status")" = 1 ]; do sleep 0.1; done
echo 'power off the first node'
until [ "$(cat "$lockspace/recover_status")" != 1 ]; do sleep 0.1; done
cat "$2/synced"

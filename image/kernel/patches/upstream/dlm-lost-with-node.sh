#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Lock requests survive the removal of a dead node's address. Run as root on a test cluster of two:
#     dlm-lost-with-node.sh OTHER_NODE DIRECTORY_OF_GFS2
# Power the other node off at the prompt, then press Enter. A faulty kernel hangs or panics.
daemon=$(pidof dlm_controld)
cd "$2"
for file in $(seq 16); do : >"$file"; done
kill -STOP "$daemon"
echo "power off node $1"
read -r _
rmdir "/sys/kernel/config/dlm/cluster/comms/$1"
for file in $(seq 16); do
	# The dead node has the directory entries of about half of these new locks.
	python3 -Sc 'import fcntl; fcntl.flock(3, fcntl.LOCK_EX)' 3<"$file" &
done
sleep 5
kill -CONT "$daemon"
wait
echo ok

#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Locks keep working while the reserve for atomic allocations is used up.
# Run as root on both nodes of a test cluster at the same time:
#     dlm-memory-reserves.sh DIRECTORY_OF_GFS2
# On UML nodes with swap, this is also the test case of uml-disk-reserve.patch.
# A faulty kernel logs a page allocation failure, and a node hangs or panics.
limit=/proc/sys/vm/min_free_kbytes
usual=$(cat $limit)
# A boost would multiply the higher limit, and the OOM killer would run on a small node.
boost=/proc/sys/vm/watermark_boost_factor
usual_boost=$(cat $boost)
trap 'echo "$usual" >$limit; echo "$usual_boost" >$boost' EXIT
echo 0 >$boost
total=$(awk '$1 == "MemTotal:" { print $2 }' /proc/meminfo)
sparse=$(mktemp "$1/sparse.XXXXXX")
for file in 1 2 3 4; do
    while [ -e "$sparse" ]; do echo x >>"$1/contended$file"; done &
done
for _ in $(seq 5); do
    # With a full page cache, a higher limit fails atomic allocations until kswapd has run.
    free=$(awk '$1 == "MemFree:" { print $2 }' /proc/meminfo)
    truncate -s "+${free}K" "$sparse"
    tail -c "$((free * 1024))" "$sparse" >/dev/null
    echo $((total / 8)) >$limit
    sleep 0.1
    echo "$usual" >$limit
done
rm "$sparse"
wait
echo ok

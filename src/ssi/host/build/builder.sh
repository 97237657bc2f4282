#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# The init program of the builder (builder.py). It runs /.build/job, whose result goes to the first
# disk. The second disk is the swap, and the third, if present, a tar for /.build.
# shellcheck disable=SC2317,SC2329 # the job calls the functions

export PATH=/usr/sbin:/usr/bin:/sbin:/bin HOME=/root LC_ALL=C.UTF-8
result=${SSI_DISK}a swap=${SSI_DISK}b data=${SSI_DISK}c reports=$SSI_REPORTS
unset TERM SSI_DISK SSI_REPORTS
umask 022

say() { echo "$*"; echo "ssi-install: $*" >"$reports"; }
end() {
    say "$@"
    echo o >/proc/sysrq-trigger && sleep 10
    exit
}
attempt() { what=$1; shift; "$@" || end "failed: $what"; }
deliver() { attempt "writing the result" copy_out "$1"; }
copy_out() { dd if="$1" bs=1M status=none >&9; }

chmod 755 /
mount -t proc proc /proc
attempt "mounting /sys" mount -t sysfs sys /sys
attempt "mounting /dev" mount -t devtmpfs -o mode=755 dev /dev
mkdir /dev/pts /dev/shm
attempt "mounting /dev/pts" mount -t devpts devpts /dev/pts
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr

attempt "making the swap" mkswap -q "$swap"
attempt "using the swap" swapon "$swap"
attempt "enlarging the root" mount -o remount,size=0,nr_inodes=0 rootfs /
[ ! -e "$data" ] || attempt "unpacking the data" tar -xmf "$data" -b 2048 -C /.build

exec 9>"$result" </dev/null
# shellcheck source=/dev/null
. /.build/job
# Unlike sync, this does not wait for the host's disk.
attempt "writing the result" blockdev --flushbufs "$result"
say size "$(sed -n 's/^pos:\s*//p' /proc/$$/fdinfo/9)"
end installed

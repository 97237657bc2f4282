#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# write-logs.sh LIMIT [begin]: appends each line of its input to the log that the line names.
# One process writes all files. The awk of busybox does not wait until a buffer is full.
# A boot begins new files, so a crash's last lines are in the previous files. The
# program comes by a descriptor, so that a list of processes has one short line.
cd /var/log/cluster || exit
[ -z "$2" ] || for log in *.log; do [ -s "$log" ] && mv "$log" "$log.1"; done
exec busybox awk -v limit="$1" -f /proc/self/fd/3 3<<'END'
{
    file = $4
    sub(/:$/, ".log", file)
    print >>file
    fflush(file)
    if ((size[file] += length + 1) > limit) {
        close(file)
        system("mv " file " " file ".1")
        size[file] = 0
    }
}
END

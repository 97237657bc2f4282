#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Asked by invoke-rc.d, that is by packages: services may be started. /etc/inittab.ssi names their
# nodes, and /usr/lib/lsb/init-functions.d/50-ssi runs them there. A script that does not read the
# LSB functions runs on the caller's node, and so may start its service only if that node is the right one.
[ "$1" != --quiet ] || shift
case $2 in
    *start* | force-reload) /usr/lib/ssi/is-plain-script "/etc/init.d/$1" || exit 0 ;;
    *) exit 0 ;;
esac
[ "$(/usr/lib/ssi/servicenodes "$1")" != "$(clusternode_num)" ] || exit 0
echo "$1 belongs on another node: use \`service $1 $2\`" >&2
exit 101

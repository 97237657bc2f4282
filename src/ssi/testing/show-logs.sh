#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# show-logs.sh TOOLS FILES: prints the end of this node's syslog and, with FILES, of the last logs
# that programs have written. A node writes /etc/hostname at its first boot.

export PATH="$1"
echo "==> syslog <=="
grep -av syslogd /var/log/cluster/syslog | tail -n 20
[ -z "$2" ] || busybox find /var/log -path /var/log/cluster -prune -o -type f -size +0 \
	-name '*.log' ! -name dpkg.log ! -name alternatives.log ! -path '*/apt/*' \
	-exec ls -t {} + | head -n 8 | while read -r log; do
	# busybox compares whole seconds, and a quick test writes in the second of the boot.
	[ -n "$(find /etc/hostname -newer "$log")" ] || tail -v -n 15 "$log"
done

#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Each machine begins with this root. The package has made a cluster of one member.
systemctl disable --now etcd
rm -r /var/lib/etcd/default

#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Debian's service would be one etcd for the whole cluster; the tests start one on each node.
systemctl disable --now etcd
rm -r /var/lib/etcd/default

#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# add-test-network.sh PARENT NAME VLAN MTU ADDRESS/LENGTH: adds the test network's interface.
set -e
parent=$1 name=$2 vlan=$3 mtu=$4 address=$5
ip link add link "$parent" name "$name" type vlan id "$vlan"
echo 1 >"/proc/sys/net/ipv6/conf/$name/disable_ipv6"
ip addr add "$address" broadcast + dev "$name"
ip link set "$name" mtu "$mtu" up

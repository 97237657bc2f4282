/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The headers that most files of the network include, directly or not. */
#include "core.h"
#include <net/sock.h>
#include <net/ip.h>
#include <net/ipv6.h>
#include <net/tcp.h>
#include <net/netns/generic.h>
#include <linux/etherdevice.h>
#include <linux/netfilter.h>

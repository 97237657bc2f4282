#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Runs the set-up script on the standard input, in a node.

cat >/run/setup
chmod +x /run/setup
/run/setup </dev/null 2>&1

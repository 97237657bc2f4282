#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Gives apt the settings in SSI_APT_SETTINGS for the rest of a script.
# A proxy may have a password, which must not reach the root's disk.
# shellcheck disable=SC2155 # without the file, the redirection fails

export APT_CONFIG="$(mktemp -p /dev)"
trap 'rm $APT_CONFIG' EXIT
printf %s "$SSI_APT_SETTINGS" >"$APT_CONFIG"

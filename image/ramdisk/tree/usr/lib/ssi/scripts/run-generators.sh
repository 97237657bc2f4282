#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# run-generators.sh PATH PROGRAM...: runs systemd generators, and links to their output.
# The link changes at once: another node may be reading the units.
path=$1
shift
cd /run/systemd && new=$(mktemp -d "$PWD/generator.XXXXXX") && chmod 755 "$new" || exit
for program; do
    timeout 60 env PATH="$path" "$program" "$new" "$new" "$new"
done
old=$(readlink generator)
ln -s "$new" "$new.link" && mv -T "$new.link" generator && rm -rf -- "$old"

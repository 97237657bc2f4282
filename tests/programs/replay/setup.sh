#!/bin/sh -e
# SPDX-License-Identifier: GPL-2.0-or-later
# Compiles the programs of this directory, which is the volume /src.
cd /root
cp /src/race.py /src/race.go .
gcc -O2 -mrdrnd /src/race.c -o race-c
go build -o race-go race.go
javac -d . /src/Race.java

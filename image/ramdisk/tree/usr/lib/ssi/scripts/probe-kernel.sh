#!/bin/sh
# SPDX-License-Identifier: GPL-2.0-or-later
# probe-kernel.sh CRIU: prints CRIU's findings about this kernel.
# The script needs a mount namespace of its own: CRIU gets an empty /run and the kernel's own /proc.
mount -t tmpfs none /run && mkdir /run/ssi && mount -t proc none /proc &&
    "$1" check --no-default-config >&2
cat /run/ssi/criu.kdat

# shellcheck shell=sh
# SPDX-License-Identifier: GPL-2.0-or-later
# Sourced by each program's build script. Makes the host's gcc compile for Debian 13, whose headers
# and libraries are in $SYSROOT. Only Debian's gcc knows the multiarch directories by itself.
LIBRARIES=$SYSROOT/usr/lib/x86_64-linux-gnu
export CC="gcc --sysroot=$SYSROOT -B$LIBRARIES -idirafter $SYSROOT/usr/include/x86_64-linux-gnu"

# The flags of dpkg-buildflags with hardening=+all, and the defaults of Debian 13's gcc.
export CPPFLAGS="-U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=2"
export CFLAGS="-std=gnu17 -march=x86-64 -O2 -pipe -fPIE -pie -ffile-prefix-map=$PWD=. \
-fstack-protector-strong -fstack-clash-protection -fcf-protection \
-Wformat -Werror=format-security -Werror=implicit-function-declaration"
export LDFLAGS="-Wl,-z,relro,-z,now,--as-needed -L$LIBRARIES -Wl,-rpath-link,$LIBRARIES"

# The libraries that Debian's libraries need are not in $SYSROOT.
LDFLAGS="$LDFLAGS -Wl,--allow-shlib-undefined"

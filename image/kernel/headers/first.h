/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The start of each precompiled header: what kbuild passes on the command line. */
#include <linux/compiler-version.h>
#include <linux/kconfig.h>
#include <linux/compiler_types.h>

/* A few inline functions have the module's name in a message. */
#define KBUILD_MODNAME "kernel"

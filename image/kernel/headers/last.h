/* SPDX-License-Identifier: GPL-2.0-or-later */
/* The end of each precompiled header. Each file then defines its own name. */
#undef KBUILD_MODNAME

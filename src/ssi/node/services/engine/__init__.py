# SPDX-License-Identifier: GPL-2.0-or-later
"""The service engine, which runs units, the entries of inittab.ssi and keepalive's programs."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""The paths of ssi's private tools and of an imported image's variables in the root file system."""

TOOLS = "/usr/lib/ssi/tools"
"""Programs of Debian 13 with their own loader and libraries (ssi.host.build.tools)."""

BIN = f"{TOOLS}/bin"

VERSION_FILE = f"{TOOLS}/protocol-version"
"""Has the PROTOCOL_VERSION of our programs. Older installers delete this directory too."""

PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
"""For the programs of users."""

OWN_PATH = f"{BIN}:/usr/sbin:/usr/bin:/sbin:/bin"
"""For ssi's own commands. /usr/local/bin has a `mount` that would call ssid."""

SHELL = "sh", "-c", 'command -v bash >/dev/null && exec bash "$@"; exec sh "$@"', "sh"
"""Runs bash, or sh if bash is not installed, with the arguments that follow."""

IMAGE_VARIABLES = "/etc/profile.d/ssi-image.sh"
"""Has a line `export NAME=VALUE` for each variable of a container image."""

UNIT_LOGGER = "/usr/lib/ssi/logger"
"""The program that carries a unit's output to the syslog."""

# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi build root --from`: archives and directories become one tar for the installer."""

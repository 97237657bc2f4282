# SPDX-License-Identifier: GPL-2.0-or-later
"""A cluster's disks and images on the host. Nothing here sends a request to a supervisor."""

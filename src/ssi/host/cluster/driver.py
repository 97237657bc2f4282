# SPDX-License-Identifier: GPL-2.0-or-later
"""Finds the driver of a running or stopped cluster."""

from __future__ import annotations

from ssi.host.cluster.spec import ClusterPlace
from ssi.host.drivers import DEFAULT
from ssi.host.nodes.driver import Driver


def read_driver(place: ClusterPlace) -> Driver:
    """Return the driver of the last start; the default driver if its options are unreadable."""
    spec = place.read_spec()
    return spec.choose_driver() if spec else DEFAULT

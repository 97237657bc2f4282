# SPDX-License-Identifier: GPL-2.0-or-later
"""The addresses of the virtual network."""

from __future__ import annotations

import pytest

from ssi.common.addresses import CLUSTER_ADDRESS, parse_cluster_address
from ssi.common.errors import UsageError


@pytest.mark.parametrize("text", ["192.168.50.128", "192.168.50.252", CLUSTER_ADDRESS])
def test_takes_what_can_be_the_clusters(text: str) -> None:
    assert parse_cluster_address(text) == text


@pytest.mark.parametrize(
    "text",
    [
        "",
        "x",
        "200",
        "192.168.50.1",
        "192.168.50.127",
        "192.168.50.253",
        "192.168.50.254",
        "192.168.50.0200",
        "192.168.50.200 ",
        "192.168.51.200",
        "192.168.50.20\u0660",
    ],
)
def test_refuses_addresses_that_others_have(text: str) -> None:
    with pytest.raises(UsageError) as caught:
        parse_cluster_address(text)
    assert caught.value.hint

# SPDX-License-Identifier: GPL-2.0-or-later
"""Ports of the host that lead into a cluster, as a person types them."""

from __future__ import annotations

import pytest

from ssi.common.errors import UsageError
from ssi.host.net.published import CLUSTER, UDP, Published, parse_published


@pytest.mark.parametrize(
    ("text", "port"),
    [
        ("8080", Published("127.0.0.1", 8080, 8080)),
        ("8080:80", Published("127.0.0.1", 8080, 80)),
        ("0.0.0.0:8080:80", Published("0.0.0.0", 8080, 80)),
        ("127.0.0.2:22", Published("127.0.0.2", 22, 22)),
        ("5353:53/udp", Published("127.0.0.1", 5353, 53, UDP)),
        ("[::1]:8080:80", Published("::1", 8080, 80)),
    ],
)
def test_reads_published_ports(text: str, port: Published) -> None:
    assert Published.from_text(text) == port


BAD_PORTS = [
    "",
    "x",
    "0",
    "65536",
    "1:0",
    "1.2.3:80",
    "1.2.3.400:80",
    "1:2:3",
    ":80",
    "80/sctp",
    "80/",
    "::1:80",
    "[::x]:80",
    "[127.0.0.1]:80",
    "[::1]:53/udp",
]


@pytest.mark.parametrize("text", BAD_PORTS)
def test_refuses_other_ports(text: str) -> None:
    with pytest.raises(UsageError):
        Published.from_text(text)


def test_reads_where_a_port_leads() -> None:
    port = Published("127.0.0.1", 8080, 80)
    assert parse_published("8080:80") == (1, port)
    assert parse_published("8080:80@2") == (2, port)
    assert parse_published("8080:80@cluster") == (CLUSTER, port)


def test_says_where_ports_for_udp_can_lead() -> None:
    with pytest.raises(UsageError) as caught:
        parse_published("53/udp")
    assert caught.value.hint == "write 53/udp@cluster"
    assert parse_published("53/udp@cluster") == (CLUSTER, Published("127.0.0.1", 53, 53, UDP))


def test_ports_of_ipv6_lead_to_the_cluster() -> None:
    with pytest.raises(UsageError) as caught:
        parse_published("[::1]:80@2")
    assert caught.value.hint == "write [::1]:80@cluster"
    assert parse_published("[::1]:80@cluster") == (CLUSTER, Published("::1", 80, 80))


def test_a_port_is_named_by_its_end_on_the_host() -> None:
    assert str(Published("0.0.0.0", 8080, 80)) == "0.0.0.0:8080"
    assert str(Published("::", 8080, 80)) == "[::]:8080"
    assert str(Published("127.0.0.1", 5353, 53, UDP)) == "127.0.0.1:5353/udp"

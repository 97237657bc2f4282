# SPDX-License-Identifier: GPL-2.0-or-later
"""/etc/cvip.conf: the valid entries count, whatever else is in the file."""

from __future__ import annotations

import pytest

from ssi.common.errors import ProtocolError
from ssi.node.address.conf import parse_conf
from ssi.node.state.addresses import MAX_LISTED, Addresses, Listed
from ssi.node.state.view import View

FIRST, SECOND, THIRD = (f"192.168.50.{number}" for number in (201, 202, 203))

OPENSSI = f"""\
<?xml version="1.0"?>
<cvips>
  <routing>DR</routing>
  <!-- the shop
       <cvip><ip_addr>192.168.50.209</ip_addr></cvip> -->
  <cvip>
    <ip_addr>{FIRST}</ip_addr>
    <gateway>192.168.50.253</gateway>
    <director_node>
      <node_num>1</node_num>
      <garp_interface>eth0</garp_interface>
      <sync_interface>eth0</sync_interface>
    </director_node>
    <real_server_node><node_num>2</node_num></real_server_node>
    <real_server_node><node_num>3</node_num></real_server_node>
  </cvip>
  <cvip>
    <ip_addr> {SECOND} </ip_addr>
  </cvip>
</cvips>
"""


def cvip(address: str, more: str = "") -> str:
    return f"<cvip><ip_addr>{address}</ip_addr>{more}</cvip>\n"


def test_reads_what_openssi_had() -> None:
    assert parse_conf(OPENSSI) == Addresses((Listed(FIRST, (2, 3)), Listed(SECOND)))
    assert parse_conf("") == Addresses()


@pytest.mark.parametrize(
    ("wrong", "fault"),
    [
        (cvip("10.0.0.1"), "line 2: '10.0.0.1' cannot be the cluster's address"),
        (cvip("192.168.50.3"), "line 2: '192.168.50.3' cannot be"),
        ("<cvip>\n</cvip>\n", "line 2: a <cvip> without an <ip_addr>"),
        (f"<cvip>\n<ip_addr>{THIRD}\n</cvip>\n", "line 2: a <cvip> without"),
        ("<cvip>\n", "line 2: a <cvip> without"),
        (
            cvip(THIRD, "<real_server_node><node_num>0</node_num></real_server_node>"),
            "line 2: '0' is not",
        ),
        ("192.168.50.204\n", "line 2: '192.168.50.204' is in no <cvip>"),
        ("<routing>NAT</routing>\n", "line 2: routing is DR here, not NAT"),
        ("\udcff\n", "line 2: "),
    ],
)
def test_a_wrong_line_does_no_harm_to_the_others(wrong: str, fault: str) -> None:
    found = parse_conf(cvip(FIRST) + wrong + cvip(SECOND))
    assert found.listed == (Listed(FIRST), Listed(SECOND))
    assert len(found.faults) == 1
    assert found.faults[0].startswith(fault)


def test_there_are_not_too_many() -> None:
    text = "".join(cvip(f"192.168.50.{130 + number}") for number in range(MAX_LISTED + 15))
    found = parse_conf(text)
    assert len(found.listed) == MAX_LISTED
    assert found.faults[0].startswith(f"line {MAX_LISTED + 1}: ")
    assert len(found.faults) == 10


def test_the_file_adds_to_what_the_cluster_began_with() -> None:
    known = Addresses().apply(
        {"do": "list", "listed": [{"address": FIRST, "nodes": [2]}], "faults": ["x"]}, View()
    )
    assert known == Addresses((Listed(FIRST, (2,)),), ("x",))
    assert known.find_all([SECOND, FIRST]) == {SECOND: (), FIRST: (2,)}
    with pytest.raises(ProtocolError):
        known.apply({"do": "list", "listed": [{"address": "10.0.0.1"}], "faults": []}, View())

# SPDX-License-Identifier: GPL-2.0-or-later
"""An administrator's words for real machines: /etc/clustertab, BMCs and invitations."""

from __future__ import annotations

import pytest

from ssi.common.errors import UsageError
from ssi.provision.invitation import Invitation
from ssi.provision.root import copy_resolver
from ssi.provision.system import parse_bmc
from ssi.provision.table import MachineRow, read_rows, replace_row


def test_a_change_keeps_the_tables_other_lines(tmp_path):
    path = tmp_path / "clustertab"
    path.write_bytes(b"\xef\xbb\xbf# B\xfcro\r\n1 192.168.0.63 00:04:5A:4E:3C:72 E 1 /dev/sda1")
    first = MachineRow(1, "192.168.0.63", "00:04:5a:4e:3c:72", "/dev/sda1")
    second = MachineRow(2, "10.50.0.2", "52:54:00:00:01:02")
    replace_row(2, second, path)
    assert read_rows(path) == {1: first, 2: second}
    replace_row(1, None, path)
    assert path.read_text().split("\n")[1:] == ["2\t10.50.0.2\t52:54:00:00:01:02\tP\t1", ""]


@pytest.mark.parametrize(
    "url",
    [
        "",
        "ipmi://10.0.0.9",
        "ipmi://a:password@10.0.0.9",
        "ipmi://a@name",
        "ftp://a@10.0.0.9:21",
        "redfish://a@10.0.0.9",
        "ipmi://a@10.0.0.9:x",
        "ipmi://a@[",
    ],
)
def test_a_wrong_bmc_is_refused(url):
    with pytest.raises(UsageError):
        parse_bmc(url)


@pytest.mark.parametrize("start", ["", "10.50.0/24,2,", "10.50.0.1/24,128,", "10.50.0.1/24,2,0"])
def test_a_wrong_invitation_is_refused(start):
    with pytest.raises(UsageError):
        Invitation.parse(start + "0" * 32)


@pytest.mark.parametrize(("named", "kept"), [("127.0.0.53", "10.0.0.1"), ("10.0.0.2", "10.0.0.2")])
def test_the_root_names_no_stub_of_systemd_resolved(tmp_path, named, kept):
    own, root = tmp_path / "own", tmp_path / "root"
    for directory in own / "etc", own / "run/systemd/resolve", root / "etc":
        directory.mkdir(parents=True)
    (own / "run/systemd/resolve/resolv.conf").write_text("nameserver 10.0.0.1\n")
    (own / "run/linked").write_text(f"nameserver {named}\n")
    for top in own, root:
        (top / "etc/resolv.conf").symlink_to("../run/linked")
    copy_resolver(own, root)
    assert (root / "etc/resolv.conf").read_text() == f"nameserver {kept}\n"

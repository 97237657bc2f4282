# SPDX-License-Identifier: GPL-2.0-or-later
"""The settings for cgroups, and the records of host names."""

import pytest

from ssi.common.errors import UsageError
from ssi.node.services.units import hostnames
from ssi.node.services.units.checks import list_ignored, skip_invalid
from ssi.node.services.units.resources import read_limits
from ssi.node.services.units.unit import Unit


def load(line):
    key, _, value = line.partition("=")
    return skip_invalid(Unit("a.service", settings={f"Service.{key}": (value,)}))


@pytest.mark.parametrize(
    "line", ["MemoryMax=0", "MemoryMax=101%", "TasksMax=many", "CPUQuota=50", "CPUWeight=10001"]
)
def test_a_wrong_limit_is_named_and_skipped(line):
    assert (read_limits(load(line)), list_ignored(load(line))) == ((), [line])


def test_a_unit_and_its_socket_keep_their_first_name(tmp_path):
    assert hostnames.keep("a.service", 2, tmp_path) == 2
    assert hostnames.keep("a.socket", 3, tmp_path) == 2
    (tmp_path / "a").write_text("alpha")
    with pytest.raises(UsageError, match="neither a node's name"):
        hostnames.keep("a.service", 2, tmp_path)

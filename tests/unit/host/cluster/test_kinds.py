# SPDX-License-Identifier: GPL-2.0-or-later
"""The option `separate` chooses a cluster's kind, and is stored with its three values."""

import json
from pathlib import Path

import pytest

from ssi.host.cluster.kinds import SINGLE_IMAGE, STANDALONE
from ssi.host.cluster.spec import ClusterSpec

SPEC = ClusterSpec(10001, Path("/k"), Path("/i"), "", 160, 64, 1000)


@pytest.mark.parametrize(
    ("separate", "kind", "warns"),
    [(None, SINGLE_IMAGE, True), (False, SINGLE_IMAGE, False), (True, STANDALONE, False)],
)
def test_cluster_json_stores_the_option(separate, kind, warns):
    stored = {**json.loads(SPEC.to_json()), "separate": separate}
    assert not stored.keys() & {"kind", "warns_of_bypass"}
    spec = ClusterSpec.from_json(json.dumps(stored))
    assert (spec.kind, spec.warns_of_bypass) == (kind, warns)
    assert json.loads(spec.to_json()) == stored

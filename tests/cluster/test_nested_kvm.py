# SPDX-License-Identifier: GPL-2.0-or-later
"""The QEMU driver under KVM, inside an emulated host."""

import pytest

from support.clusters import started
from support.marks import only_with
from support.nested import run_with_kvm

pytestmark = only_with("qemu")

LIMIT_S = 3000
SCRIPT = r"""
trap 'test $? = 0 || tail -n 30 ~/state/ssi/*/log/* ~/state/ssi/failed-boot/*' EXIT
# The emulated host is many times slower than the driver expects of a host with KVM.
ssi start 2 -c 10001 --accel=kvm --token=60000 --console=none --data=0 --owner=$$ "$@"
for node in 1 2; do
    ssi exec $node -- sh -c 'echo node $(cat /sys/devices/system/clocksource/*/available*)'
done
pid=$(ssi exec 1 -- sh -c 'setsid sleep 1d </dev/null >/dev/null 2>&1 & echo $!')
ssi exec 1 -- migrate 2 $pid
echo "moved to $(ssi exec 1 -- where_pid $pid)"
ssi exec 1 -- migrate 1 $pid
echo "returned to $(ssi exec 1 -- where_pid $pid)"
ssi exec 2 -- sh -c 'echo written by node 2 >/root/note; sync /root/note'
ssi rm 10001 2
ssi exec 1 -- cat /root/note
ssi exec 1 -- kill -0 $pid
ssi stop
ssi doctor || [ $? = 1 ]
"""


@pytest.mark.timeout(LIMIT_S + 300)
def test_two_nodes_migrate_a_process_and_survive_a_crash(person, ssi, tmp_path):
    with started(ssi, 1):
        pass  # this start compiles the host's programs, which is slow in the emulated host
    argv = ["sh", "-ec", SCRIPT, "sh", *ssi.images.options]
    said = run_with_kvm(person, argv, tmp_path, LIMIT_S)
    lines = said.splitlines()
    assert "exit status 0" in lines, said
    assert "available; `ssi start --driver qemu` uses it" in said
    # The emulated host has no network, and the person has not built the images.
    assert [line.split()[1:3] for line in lines if line.startswith("missing ")] == [
        ["package", "mirror"]
    ], said
    assert sum(line.startswith("node ") and "kvm-clock" in line for line in lines) == 2, said
    assert {"moved to 2", "returned to 1", "written by node 2"} <= set(lines), said

# SPDX-License-Identifier: GPL-2.0-or-later
"""The parts of the QEMU driver that need no QEMU, and the choice of a driver."""

from pathlib import Path

import pytest

from ssi.common.errors import SsiError, UsageError
from ssi.host.drivers import DEFAULT, find_driver
from ssi.host.nodes.activity import Doing
from ssi.host.nodes.choice import parse_choice
from ssi.host.nodes.node import KernelEnds
from ssi.host.nodes.specs import Disk, NodeSpec
from ssi.host.qemu.activity import judge
from ssi.host.qemu.cmdline import Drive, Machine, node_argv
from ssi.host.qemu.panics import find_frames, find_panic
from ssi.node.base.settings import parse_settings

PANIC = """\
node3 login: Kernel panic - not syncing: sysrq triggered crash\r
Call Trace:\r
 <TASK>\r
 panic+0x52/0x60\r
 ? stale+0x10/0x20\r
 sysrq_handle_crash+0x19/0x20\r
 </TASK>\r
"""
OOPS = """\
Oops: Oops: 0000 [#1] SMP\r
RIP: 0010:faulty+0x8/0x30\r
Call Trace:\r
 <TASK>\r
 caller+0x21/0x40\r
 </TASK>\r
Kernel panic - not syncing: Fatal exception in interrupt\r
"""


def read_settings(roles, **fields):
    here = Path("/x")
    spec = NodeSpec(7, here, here, Disk(here), here, 160, "n7", here, **fields)
    machine = Machine(False, 3, 4, [Drive(role, 9) for role in roles])
    argv = node_argv(spec, machine, KernelEnds((5, 6), 10, 11, 12, 13), 14)
    return parse_settings(argv[argv.index("-append") + 1])


def test_ssid_finds_each_disk_even_without_a_root_disk():
    whole = read_settings(["root", "swap", "data"])
    assert (whole.root, whole.swap, whole.data) == ("/dev/vda", "/dev/vdb", "/dev/vdc")
    served = read_settings(["swap"], extra=("ssi.root=served",))
    assert (served.root, served.swap) == ("served", "/dev/vda")
    mirror = read_settings(["root", "swap"], root_parameter="half", extra=("ssi.root=mirror",))
    assert (mirror.root, mirror.half) == ("mirror", "/dev/vda")


@pytest.mark.parametrize(
    ("states", "doing"),
    [("SSS", Doing.IDLE), ("SSR", Doing.RUNNABLE), ("SRD", Doing.HELD), ("TTT", Doing.HELD)],
)
def test_any_thread_counts_for_a_nodes_activity(states, doing):
    assert judge(states) is doing


def test_a_panic_is_read_from_the_console():
    assert find_panic("reboot: Power down") == ""
    assert find_panic(PANIC) == "sysrq triggered crash"
    assert [one.location for one in find_frames(PANIC)] == ["panic+0x51", "sysrq_handle_crash+0x18"]
    assert [one.location for one in find_frames(OOPS)] == ["faulty+0x8", "caller+0x20"]


@pytest.mark.parametrize(
    ("name", "accelerator", "words"),
    [
        ("xen", None, "unknown driver"),
        ("qemu", "hvf", "unknown accel"),
        (None, "kvm", "cannot use"),
    ],
)
def test_a_wrong_choice_is_refused(name, accelerator, words):
    with pytest.raises(UsageError, match=words):
        parse_choice(name, accelerator)


def test_a_kernels_format_tells_its_driver(tmp_path):
    kernel = tmp_path / "kernel"
    kernel.write_bytes(b"\x7fELF")
    assert find_driver(kernel) is DEFAULT
    kernel.write_bytes(bytes(514) + b"HdrS" + bytes(8) + b"\x10\x00" + b"7.3.8-ssi (ssi@ssi) #1")
    assert find_driver(kernel).name == "qemu"
    assert find_driver(kernel).read_version(kernel) == "7.3.8-ssi"
    kernel.write_bytes(b"#!/bin/sh")
    with pytest.raises(SsiError, match="is not a kernel"):
        find_driver(kernel)

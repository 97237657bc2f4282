# SPDX-License-Identifier: GPL-2.0-or-later
"""The QEMU kernel with lockdep and KASAN, for `TEST_KERNEL=debug`. Run this to build it."""

from __future__ import annotations

import shutil
from pathlib import Path

from ssi.cli.build import building
from ssi.host.build import kconfig
from ssi.host.build.command import run
from ssi.host.build.digest import digest_files
from ssi.host.build.kernel import LINES, compile_tree, make_command
from ssi.host.build.plan import Artifact, ensure
from ssi.host.build.source import source_inputs, use_sources
from ssi.host.paths import TOP
from ssi.host.qemu.driver import QemuDriver

FRAGMENTS = *kconfig.list_fragments(QemuDriver.name), Path(__file__).with_name("debug.config")
OPTIONS = "-m", "900"
"""KASAN's shadow memory, red zones and quarantine need more memory than any test asks for."""
SLOWNESS = 2


def make_debug_kernel(report):
    plan = QemuDriver.build

    def make(tree):
        wanted = kconfig.merge_fragments(FRAGMENTS)
        (tree / "ssi.config").write_text(kconfig.render_config(wanted))
        run(make_command(tree, "KCONFIG_ALLCONFIG=ssi.config", "allnoconfig", arch=plan.arch))
        kconfig.check_survival(wanted, tree / ".config")
        report.step("compile the kernel with lockdep and KASAN")
        command = make_command(tree, plan.target, arch=plan.arch, debug=LINES)
        compile_tree(tree, command, plan.objects, report)
        return tree / plan.image

    def build(work, report):
        return Path(shutil.copy(use_sources(work, None, report, make), work))

    inputs = {**digest_files(FRAGMENTS, TOP), **source_inputs(None)}
    return ensure(Artifact("debug kernel", "samples/debug/bzImage", inputs, build), report)


if __name__ == "__main__":
    with building() as shown:
        make_debug_kernel(shown)

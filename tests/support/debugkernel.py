# SPDX-License-Identifier: GPL-2.0-or-later
"""A kernel with lockdep and KASAN, for `TEST_KERNEL=debug`. To build it, give a driver's name."""

from __future__ import annotations

import os
import shutil
import sys
from pathlib import Path

from ssi.cli.build import building
from ssi.host.build import kconfig
from ssi.host.build.command import run
from ssi.host.build.digest import digest_files
from ssi.host.build.kernel import LINES, compile_tree, make_command
from ssi.host.build.plan import Artifact, ensure
from ssi.host.build.source import source_inputs, use_sources
from ssi.host.drivers import make_driver
from ssi.host.nodes.choice import parse_choice
from ssi.host.paths import TOP

IS_DEBUG_KERNEL = os.environ.get("TEST_KERNEL") == "debug"
OPTIONS = "-m", "900"
"""KASAN's shadow memory, red zones and quarantine need more memory than any test asks for."""
SLOWNESS = 2


def make_debug_kernel(driver, report):
    plan = driver.build
    fragments = *kconfig.list_fragments(driver.name), Path(__file__).with_name("debug.config")

    def make(tree):
        wanted = kconfig.merge_fragments(fragments)
        (tree / "ssi.config").write_text(kconfig.render_config(wanted))
        run(make_command(tree, "KCONFIG_ALLCONFIG=ssi.config", "allnoconfig", arch=plan.arch))
        kconfig.check_survival(wanted, tree / ".config")
        report.step("compile the kernel with lockdep and KASAN")
        command = make_command(tree, plan.target, arch=plan.arch, debug=LINES)
        compile_tree(tree, command, plan.objects, report)
        return tree / (plan.image or plan.unstripped)

    def build(work, report):
        return Path(shutil.copy(use_sources(work, None, report, make), work))

    inputs = {**digest_files(fragments, TOP), **source_inputs(None)}
    file = f"samples/debug/{Path(plan.file).name}"
    return ensure(Artifact("debug kernel", file, inputs, build), report)


if __name__ == "__main__":
    with building() as shown:
        make_debug_kernel(make_driver(parse_choice(sys.argv[1], None)), shown)

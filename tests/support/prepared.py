# SPDX-License-Identifier: GPL-2.0-or-later
"""The root of the pool and of the guides, on which no short test runs apt. Run this to make it."""

from __future__ import annotations

from ssi.cli.build import building
from ssi.host.build.artifacts import build, find_artifacts
from ssi.host.build.options import BuildOptions, Report
from ssi.host.build.plan import Artifact, ensure, read_record
from support.clusters import share_image

OPTIONS = BuildOptions(include=("e2fsprogs", "entr", "inotify-tools", "make", "nano", "tmux"))


def make_prepared(report):
    def make(work, report):
        build("root", OPTIONS, report, work / "root.img")
        return work / "root.img"

    inputs = {**read_record(find_artifacts().root)[0], "packages": " ".join(OPTIONS.include)}
    return ensure(Artifact("the tests' root", "samples/root.img", inputs, make, final=True), report)


def share_prepared(directory):
    """Return the image under a name in `directory`, where everybody can read it."""
    if not (root := directory / "prepared.img").exists():
        share_image(make_prepared(Report()), root)
    return root


if __name__ == "__main__":
    with building() as shown:
        make_prepared(shown)

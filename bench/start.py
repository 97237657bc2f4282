# SPDX-License-Identifier: GPL-2.0-or-later
"""Time `ssi start N` until all nodes are up, and until every console has a login prompt.

The baseline is a single UML kernel that mounts a copy of the same root image and runs the same
getty. The copy of the root image that a cluster's first start makes is timed separately.
"""

from __future__ import annotations

import argparse
import asyncio
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from bench.bare import DEADLINE_S, PROMPT, booting, make_ramdisk
from bench.rows import count_rounds, is_for_table, report, say
from bench.setting import NO_WINDOWS, find_images, place_of, running
from ssi.host.cluster.client.asking import connect
from ssi.host.cluster.client.attach import ConsoleSession
from ssi.host.cluster.spec import ClusterPlace
from ssi.host.disk import copy_disk
from ssi.host.racing import race
from ssi.host.uml.activity import read_activity
from support.clusters import Cluster, Images

ROWS = ("until the root file system is mounted", "until the login prompts", "CPU time of a node")


class Start(NamedTuple):
    """Seconds since the start, and the CPU time that a node has used until its login prompt."""

    up: float
    login: float
    cpu: float


# ---- a cluster ----


async def _wait_prompt(place: ClusterPlace, node: int) -> None:
    said, prompted = bytearray(), asyncio.Event()

    async def note(data: bytes) -> None:
        said.extend(data)
        if PROMPT in said:
            prompted.set()

    async with connect(place) as line:
        await race(ConsoleSession(line, node, sys.stderr).follow(note), prompted.wait())
    if not prompted.is_set():
        raise SystemExit(f"node{node} has ended before it had a login prompt")


async def _wait_prompts(place: ClusterPlace, count: int) -> None:
    async with asyncio.timeout(DEADLINE_S), asyncio.TaskGroup() as group:
        for node in range(1, count + 1):
            group.create_task(_wait_prompt(place, node))


def start_cluster(cluster: Cluster, count: int) -> Start:
    """Start the stopped `cluster`, time it, stop it."""
    options = (*cluster.ssi.images.options, *NO_WINDOWS)
    begin = time.monotonic()
    cluster.ssi("start", str(count), "-c", str(cluster.number), *options)
    up = time.monotonic() - begin
    asyncio.run(_wait_prompts(place_of(cluster), count))
    login = time.monotonic() - begin
    cpu = sum(read_activity(node["pid"]).cpu_s for node in cluster.status().values())
    cluster.ssi("stop", str(cluster.number))
    return Start(up, login, cpu / count)


def start_bare(images: Images, ramdisk: Path, directory: Path) -> Start:
    """Time the boot of the bare kernel."""
    with booting(images, ramdisk, directory) as bare:
        return Start(bare.mounted_s, bare.login_s, read_activity(bare.group).cpu_s)


# ---- report ----


def show(bare: Sequence[Start], clusters: dict[int, list[Start]]) -> None:
    """Report each size of a cluster."""
    for count, starts in clusters.items():
        for index, what in enumerate(ROWS):
            report(
                f"`ssi start {count}`, {what}",
                "s",
                [one[index] for one in starts],
                "a single UML kernel",
                [one[index] for one in bare],
            )


def time_copy(images: Images, directory: Path) -> float:
    """Return the seconds that a copy of the root takes."""
    begin = time.monotonic()
    copy_disk(images.root, directory / "root.img")
    return time.monotonic() - begin


def main() -> None:
    """Measure and report."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--nodes", type=int, nargs="+", default=[1, 3])
    args = parser.parse_args()
    images = find_images()
    bare: list[Start] = []
    clusters: dict[int, list[Start]] = {count: [] for count in args.nodes}
    # Where the clusters' roots are, too: not in RAM, as /tmp may be.
    with running(1) as cluster, tempfile.TemporaryDirectory(dir=place_of(cluster).state) as text:
        directory = Path(text)
        cluster.ssi("stop", str(cluster.number))
        if not is_for_table():
            say(f"a first start also copies the root image: {time_copy(images, directory):.2f} s")
        ramdisk = make_ramdisk(images, directory)
        for _ in count_rounds(args.rounds):
            bare.append(start_bare(images, ramdisk, directory))
            for count, starts in clusters.items():
                starts.append(start_cluster(cluster, count))
    show(bare, clusters)


if __name__ == "__main__":
    main()

# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi events`: print the events of a cluster: nodeup, nodedown, takeover and move.

The command prints the last 100 events, and then each new event until the cluster ends.
"""

from __future__ import annotations

import argparse
import asyncio
import dataclasses
import json

from ssi.cli.output import finish_output, print_line, talk
from ssi.cli.request import cluster_option
from ssi.common.errors import TimedOut
from ssi.common.events import Event
from ssi.host.cluster.client.access import HostAccess
from ssi.host.cluster.spec import choose_running
from ssi.monitor.picture import Freshness, Picture

TIMEOUT_S = 30.0


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument("--past", action="store_true", help="print the past events and end")
    parser.add_argument("--json", action="store_true", help="print an object of JSON a line")


def run(args: argparse.Namespace) -> int:
    """Print events."""
    asyncio.run(_show(Picture(HostAccess(choose_running(args.cluster)), samples=False), args))
    return 0


async def _show(picture: Picture, args: argparse.Namespace) -> None:
    news: list[Event] = []
    picture.on_event = news.append
    following = asyncio.create_task(picture.run())
    if not await picture.changes.wait_within(
        TIMEOUT_S, lambda: picture.contact != Freshness.WAITING
    ):
        raise TimedOut(f"no events within {TIMEOUT_S:.0f} s: {picture.trouble}")
    last = 0
    while True:
        for event in news:
            if last and event.number > last + 1:
                talk(f"ssi: the cluster has forgotten events {last + 1} to {event.number - 1}")
            last = event.number
            print_line(json.dumps(dataclasses.asdict(event)) if args.json else str(event))
        news.clear()
        finish_output()
        if args.past or picture.contact is Freshness.ENDED:
            following.cancel()
            return
        await picture.changes.wait()

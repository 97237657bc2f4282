# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi kill`: send a signal to processes of a cluster, whichever node they are on.

The command runs kill(1) on the lowest node that is up, and passes on its errors and exit status.
"""

from __future__ import annotations

import argparse
import re

from ssi.cli.request import cluster_option
from ssi.common.errors import UsageError
from ssi.common.signals import parse_signal
from ssi.host.cluster.client.processes import list_ready
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.spec import choose_running

FIRST_PID = 32768
OWN = "ssi exec NODE -- kill PID"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument(
        "-s",
        "--signal",
        metavar="SIGNAL",
        default="TERM",
        help="a signal's name or number, also written -9 or -HUP (default TERM; 0 only checks)",
    )
    parser.add_argument("pids", metavar="PID", nargs="+", help="a PID from `ssi ps`")


def parse_pid(text: str, hint: str = OWN) -> int:
    """Return the cluster-wide PID in `text`, or raise UsageError.

    `hint` is the advice for a PID below FIRST_PID, which is local to each node.
    """
    if not re.fullmatch("[0-9]{1,7}", text):
        raise UsageError(f"{text!r} is no PID", hint="`ssi ps` shows the PIDs")
    if int(text) < FIRST_PID:
        raise UsageError(f"process {text} is each node's own", hint=hint)
    return int(text)


def run(args: argparse.Namespace) -> int:
    """Send the signal; return kill's exit status."""
    number, pids = parse_signal(args.signal), [str(parse_pid(pid)) for pid in args.pids]
    place = choose_running(args.cluster)
    kill, manner = ["kill", "-s", str(int(number))], Manner(input=False)
    if (spec := place.read_spec()) and spec.separate:
        return max(run_command(place, int(pid) // FIRST_PID, [*kill, pid], manner) for pid in pids)
    return run_command(place, min(list_ready(place)), [*kill, *pids], manner)

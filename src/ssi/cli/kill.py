# SPDX-License-Identifier: GPL-2.0-or-later
"""Send a signal to processes on any node of a cluster.

The command runs kill(1) on the lowest-numbered node that is up, and passes on
its error messages and exit status.
"""

from __future__ import annotations

import argparse
import re

from ssi.cli.request import cluster_option
from ssi.common import uapi
from ssi.common.errors import UsageError
from ssi.common.signals import parse_signal
from ssi.host.cluster.client.processes import list_ready
from ssi.host.cluster.client.remote import Manner, run_command
from ssi.host.cluster.spec import choose_running

FIRST_PID = 1 << uapi.PID_RANGE_SHIFT
OWN = "run `ssi exec NODE -- kill PID`"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    cluster_option(parser)
    parser.add_argument(
        "-s",
        "--signal",
        metavar="SIGNAL",
        default="TERM",
        help="the name or number of the signal, which can also be written as -9 or -HUP (default: "
        "TERM; 0 only checks that the process exists)",
    )
    parser.add_argument("pids", metavar="PID", nargs="+", help="a PID from `ssi ps`")


def parse_pid(text: str, hint: str = OWN) -> int:
    """Return the cluster-wide PID in `text`, or raise UsageError.

    `hint` is the advice for a PID below FIRST_PID, which is local to each node.
    """
    if not re.fullmatch("[0-9]{1,7}", text):
        raise UsageError(f"{text!r} is not a PID", hint="`ssi ps` shows the PIDs")
    if int(text) < FIRST_PID:
        raise UsageError(f"PID {text} refers to a different process on each node", hint=hint)
    return int(text)


def run(args: argparse.Namespace) -> int:
    """Send the signal; return kill's exit status."""
    number, pids = parse_signal(args.signal), [str(parse_pid(pid)) for pid in args.pids]
    place = choose_running(args.cluster)
    kill, manner = ["kill", "-s", str(int(number))], Manner(input=False)
    if not place.read_kind().shares_processes:
        return max(run_command(place, int(pid) // FIRST_PID, [*kill, pid], manner) for pid in pids)
    return run_command(place, min(list_ready(place)), [*kill, *pids], manner)

# SPDX-License-Identifier: GPL-2.0-or-later
"""`ssi fault`: faults for the software under test, which the cluster itself survives.

On the test network, where node N has the address 192.168.60.N, or between separate machines:
  partition 1 2,3     frames pass only inside a group; the rest is one more
  cut 1 2             lose all frames from node 1 to node 2, but none back
  drop 1 2 10%        lose frames between two nodes, both ways (or: drop all 10%)
  delay all 50ms±10ms
  reorder all 10%     later frames pass these frames
  duplicate all 10%   these frames arrive twice
On one node, until it ends:
  pause 2, resume 2   freeze the programs that run on the node
  skew 2 -30s         set its date apart from the cluster's (0: no skew)
  drift 2 5%          its clocks run faster (0: as usual)
  tear 2 SEED         its crash keeps or tears some unflushed writes (or: off)
  disk 2 fail         its disk of `ssi start --data` fails (or: slow 50ms, ok)
heal                  no faults any more
show                  print the current faults
"""

from __future__ import annotations

import argparse

from ssi.cli import net
from ssi.cli.output import print_json, print_line, talk
from ssi.host.cluster.client.asking import ask
from ssi.host.cluster.faults import parse_fault
from ssi.host.cluster.requests import Fault
from ssi.host.cluster.spec import choose_running

add_arguments = net.add_arguments


def run(args: argparse.Namespace) -> int:
    """Change or show the faults."""
    words = net.read_words(args, "fault")
    changes = [] if words == ["show"] else [parse_fault(words)]
    answer = ask(choose_running(args.cluster), Fault(changes))
    for warning in answer.warnings:
        talk(f"ssi: warning: {warning}")
    if args.json:
        print_json({"network": answer.network.dump(), "nodes": answer.nodes})
    else:
        print_line("\n".join(answer.render()) or "no faults")
    return 0

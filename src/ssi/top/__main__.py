# SPDX-License-Identifier: GPL-2.0-or-later
"""`cluster top`: show the nodes, processes and events of this cluster; ? lists the keys."""

from __future__ import annotations

import argparse
import sys

from ssi import api
from ssi.common.errors import SsiError
from ssi.monitor.access import NodeAccess
from ssi.top.app import run_top


def main() -> int:
    """Run the command; return its exit status."""
    parser = argparse.ArgumentParser(prog="cluster top", description=__doc__)
    parser.add_argument("--tour", action="store_true", help="begin with the guided tour")
    args = parser.parse_args()
    try:
        run_top(NodeAccess(api.node_number()), tour=args.tour)
    except SsiError as error:
        hint = f"{parser.prog}: hint: {error.hint}\n" if error.hint else ""
        parser.exit(error.exit_status, f"{parser.prog}: {error}\n{hint}")
    return 0


sys.exit(main())

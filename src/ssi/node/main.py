# SPDX-License-Identifier: GPL-2.0-or-later
"""Start of the node daemon: corosync first, as it needs longest, then the rest of Python."""

from __future__ import annotations

import gc
import os
import resource
import sys

from ssi.common.addresses import (
    GATEWAY,
    PREFIX_LENGTH,
    PREFIX_LENGTH6,
    node_address,
    node_name,
)
from ssi.node.corosync import Corosync
from ssi.node.processes import start_process
from ssi.node.settings import Settings, read_settings
from ssi.node.smallfiles import write_bytes

RUN = "/run/ssi"
MOST_DESCRIPTORS = 16384
LOADING_NICE = -15
"""A restarted ssid loads ahead of the busy processes: they all may soon wait for ssid."""


def start_network(settings: Settings) -> None:
    """Give the interface its addresses and set the host name."""
    address = f"{node_address(settings.node)}/{PREFIX_LENGTH}"
    address6 = f"{node_address(settings.node, ipv6=True)}/{PREFIX_LENGTH6}"
    # No other node can have these addresses: skip duplicate address detection.
    write_bytes(f"/proc/sys/net/ipv6/conf/{settings.interface}/accept_dad", b"0")
    for argv in (
        ["hostname", node_name(settings.node)],
        ["ip", "addr", "replace", address, "broadcast", "+", "dev", settings.interface],
        ["ip", "addr", "replace", address6, "dev", settings.interface],
        ["ip", "link", "set", settings.interface, "up"],
    ):
        os.waitpid(start_process(argv), 0)
    if settings.is_virtual:  # the host decides whether a gateway answers there
        os.waitpid(start_process(["ip", "route", "replace", "default", "via", GATEWAY]), 0)


def main() -> int:
    """Run the daemon; PID 1 calls this again whenever the daemon ends."""
    restarted = os.path.isdir(RUN)
    os.makedirs(RUN, mode=0o700, exist_ok=True)
    os.chdir("/")
    # Each ghost has a connection, and 1024 are the default.
    resource.setrlimit(resource.RLIMIT_NOFILE, (MOST_DESCRIPTORS, MOST_DESCRIPTORS))
    settings = read_settings()
    if not restarted:
        start_network(settings)
    corosync = Corosync(settings)
    if restarted:
        os.setpriority(os.PRIO_PROCESS, 0, LOADING_NICE)

    from ssi.node.listening import FOLDER, open_listener  # noqa: PLC0415

    listener = open_listener(FOLDER)

    # asyncio takes 0.4 s to load in a virtual node, in which corosync forms the ring.
    import asyncio  # noqa: PLC0415

    from ssi.node.daemon import run  # noqa: PLC0415
    from ssi.node.heap import use_one_arena  # noqa: PLC0415
    from ssi.node.logs import set_up_logging  # noqa: PLC0415
    from ssi.node.loop import Loop  # noqa: PLC0415

    os.setpriority(os.PRIO_PROCESS, 0, 0)  # before a thread or a child inherits the priority
    use_one_arena()
    log = set_up_logging(settings.node)
    # Loaded objects stay: the garbage collector need not scan them.
    gc.freeze()
    with asyncio.Runner(loop_factory=Loop) as runner:
        runner.run(run(settings, log, corosync, listener, restarted=restarted))
    return 0


if __name__ == "__main__":
    sys.exit(main())

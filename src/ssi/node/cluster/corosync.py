# SPDX-License-Identifier: GPL-2.0-or-later
"""Configures and starts corosync on this node."""

from __future__ import annotations

import os
from pathlib import Path

from ssi.common import totem
from ssi.common.addresses import MULTICAST, NETWORK, node_address, node_name
from ssi.common.nodes import MAX_NODE
from ssi.node.base.processes import find_process, start_process
from ssi.node.base.settings import Settings

CONFIG = Path("/etc/corosync/corosync.conf")
LAST_RESORT_S = 10
"""The arbiter decides about a silent node. corosync drops it only if no ssid reports."""


def list_times(token_ms: int) -> dict[str, int]:
    """Return corosync's timeouts by their keys, in the order in which they may grow."""
    consensus_s = totem.allow_waiting_s(token_ms) + LAST_RESORT_S
    # Each repetition of a join wakes the node, and ssid expects one in each half second.
    join_ms = min(max(50, token_ms // 80), 350)
    return {"consensus": round(1000 * consensus_s), "token": token_ms, "join": join_ms}


def render_config(settings: Settings) -> str:
    """Return corosync.conf for the node of `settings`."""
    times = "\n".join(f" {key}: {ms}" for key, ms in list_times(settings.token_ms).items())
    nodes = "".join(
        f" node {{\n  nodeid: {n}\n  name: {node_name(n)}\n  ring0_addr: {node_address(n)}\n"
        # A node has no vote before its mount, so joiners alone can never form a quorum.
        f"  quorum_votes: 0\n }}\n"
        for n in range(1, MAX_NODE + 1)
    )
    return f"""\
totem {{
 version: 2
 cluster_name: {settings.cluster}
 # Multicast: the address list may name every possible node without a packet to each of them.
 # (knet takes over 100 MB a node and its redundant links have no use on one virtual wire.)
 transport: udp
 interface {{
  ringnumber: 0
  bindnetaddr: {NETWORK}
  mcastaddr: {MULTICAST}
  mcastport: {totem.PORT}
 }}
 crypto_cipher: none
 crypto_hash: none
{times}
 # Else the token time grows by 650 ms with each possible node.
 token_coefficient: 0
 # Up to so many ms before each join message: eight nodes that meet at once, each answering every
 # other's at once, sent tens of thousands, and some found no ring in a minute.
 send_join: 50
 # Each announcement of an idle ring wakes all nodes. A new ring does not wait for this time.
 merge: 2000
 # These two options come from image/programs/corosync/patches.
 join_pause: {totem.JOIN_PAUSE_US}
 gather_socket: {totem.GATHER_SOCKET}
}}
system {{
 # Sockets in place of shared memory: 12 MB less a node.
 qb_ipc_type: socket
}}
logging {{
 to_logfile: yes
 logfile: /var/log/cluster/corosync.log
 to_syslog: no
 to_stderr: no
 timestamp: hires
 blackbox: off
}}
quorum {{
 provider: corosync_votequorum
 expected_votes: 1
}}
nodelist {{
{nodes}}}
"""


def start_corosync(settings: Settings) -> int:
    """Start corosync unless it runs; return its PID.

    Without CAP_IPC_LOCK corosync's mlockall fails, and corosync only logs the failure. Nothing of
    the ramdisk can be paged out, and locking would make every unused page resident.
    """
    pid = find_process("corosync")
    if pid:
        return pid
    CONFIG.write_text(render_config(settings))
    os.makedirs("/var/log/cluster", exist_ok=True)
    drop = "-ipc_lock,-sys_resource"
    argv = ["setpriv", f"--bounding-set={drop}", f"--inh-caps={drop}", "corosync", "-f"]
    return start_process(argv)

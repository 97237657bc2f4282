# SPDX-License-Identifier: GPL-2.0-or-later
"""Reads /etc/cvip.conf of the shared root, in which OpenSSI's administrators list addresses."""

from __future__ import annotations

import asyncio
import dataclasses
import logging
import re
from collections.abc import Iterator
from pathlib import Path

from ssi.common.addresses import parse_cluster_address
from ssi.common.errors import UsageError
from ssi.common.nodes import parse_node
from ssi.common.textfile import decode_text
from ssi.node.cluster import Cluster
from ssi.node.root import SYSROOT
from ssi.node.state.addresses import MAX_LISTED, Addresses, Listed

logger = logging.getLogger(__name__)

FILE = "etc/cvip.conf"
LIMIT = 64 * 1024

LOOK_S = 1.0
"""Nothing tells that another node has changed the file."""

MAX_FAULTS = 10

_COMMENT = re.compile(r"<!--.*?-->|<\?.*?\?>", re.DOTALL)
_CVIP = re.compile(r"<cvip>(.*?)(?:</cvip>|(?=<cvip>)|\Z)", re.DOTALL)
_ADDRESS = re.compile(r"<ip_addr>\s*([^<]*?)\s*</ip_addr>")
_SERVER = re.compile(r"<real_server_node>(.*?)</real_server_node>", re.DOTALL)
_NODE = re.compile(r"<node_num>\s*([^<]*?)\s*</node_num>")
_ROUTING = re.compile(r"<routing>\s*([^<]*?)\s*</routing>")
_AROUND = re.compile(r"</?cvips>|<routing>[^<]*</routing>")


def _blank(text: str) -> str:
    """Return as many lines with nothing in them."""
    return re.sub(r"\S", " ", text)


def _read_cvip(text: str) -> Listed:
    """Return the address that the inside of a <cvip> is about, or raise UsageError."""
    found = _ADDRESS.search(text)
    if not found:
        raise UsageError("a <cvip> without an <ip_addr>")
    nodes = {parse_node(node) for one in _SERVER.findall(text) for node in _NODE.findall(one)}
    return Listed(parse_cluster_address(found[1]), tuple(sorted(nodes)))


def parse_conf(text: str) -> Addresses:
    """Return the addresses that `text` lists; a wrong entry does no harm to the other entries."""
    text = _COMMENT.sub(lambda found: _blank(found[0]), text)
    listed: dict[str, Listed] = {}
    faults: list[tuple[int, str]] = []
    for found in _CVIP.finditer(text):
        place = _ADDRESS.search(text, found.start(), found.end()) or found
        try:
            one = _read_cvip(found[1])
            if len({*listed, one.address}) > MAX_LISTED:
                raise UsageError(f"{one.address} is one more than {MAX_LISTED} addresses")
        except UsageError as error:
            hint = f" ({error.hint})" if error.hint else ""
            faults.append((place.start(), f"{error}{hint}"))
        else:
            listed[one.address] = one
    faults += _find_other_faults(text)
    lines = [f"line {text.count(chr(10), 0, at) + 1}: {fault}" for at, fault in sorted(faults)]
    return Addresses(tuple(listed.values()), tuple(lines[:MAX_FAULTS]))


def _find_other_faults(text: str) -> Iterator[tuple[int, str]]:
    """Yield the faults outside of the addresses, with their offsets."""
    around = _CVIP.sub(lambda found: _blank(found[0]), text)
    for found in _ROUTING.finditer(around):
        if found[1] != "DR":
            yield found.start(), f"routing is DR here, not {found[1]:.20}"
    for stray in re.finditer(r"\S.*", _AROUND.sub(lambda found: _blank(found[0]), around)):
        yield stray.start(), f"{stray[0].strip()!r:.40} is in no <cvip>"


def _read(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(LIMIT)
    except FileNotFoundError:
        return b""


async def follow_conf(cluster: Cluster, root: Path = SYSROOT) -> None:
    """Replicate the file's addresses to all nodes while this is the init node, until cancelled."""
    before: bytes | None = None
    while True:
        await cluster.changes.wait_for(lambda: cluster.state.view.init_node == cluster.node)
        try:
            # In a thread: while locks are recovered, the root lets its readers wait.
            data = await asyncio.to_thread(_read, root / FILE)
        except OSError as error:
            # The previous addresses stay valid.
            said = dataclasses.replace(cluster.state.addresses, faults=(str(error.strerror),))
        else:
            # An editor may have written half of the file.
            is_whole, before = data == before, data
            said = parse_conf(decode_text(data)) if is_whole else cluster.state.addresses
        if cluster.known and said != cluster.state.addresses:
            for fault in said.faults:
                logger.warning("/%s: %s", FILE, fault)
            cluster.propose("addresses", "list", listed=said.listed, faults=said.faults)
        await asyncio.sleep(LOOK_S)

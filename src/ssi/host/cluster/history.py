# SPDX-License-Identifier: GPL-2.0-or-later
"""Writes a cluster's logs on the host, where they outlive the nodes, and merges them by time."""

from __future__ import annotations

import contextlib
import dataclasses
import re
import select
from collections.abc import Collection, Iterator
from pathlib import Path

from ssi.common.errors import ProtocolError, SsiError, UsageError
from ssi.common.hostmessages import Log
from ssi.common.logfile import Tail, append, older
from ssi.common.logline import HOST, LogLine, now_us, parse_line, split_text
from ssi.common.watch import Watch
from ssi.host.cluster.date import read_date_us
from ssi.host.cluster.spec import ClusterPlace, list_kept, list_running

LIMIT = 8 << 20
"""The size in bytes at which a node's log is rotated; one older log is kept."""

SETTLE_MS = 300
"""Simultaneous messages of several nodes may take this long to reach their logs."""

POLL_MS = 1000
"""inotify does not report the removal of a directory while its files are open."""


def append_log(place: ClusterPlace, node: int, log: Log) -> None:
    """Append one line of a node to its log."""
    # The node uses the host's clock, so a time in the future is wrong.
    time_us = min(log.time, read_date_us())
    if not re.fullmatch("[a-z_]{1,16}", log.source):
        raise ProtocolError(f"field 'source' is {log.source!r:.60}")
    text = "".join(
        f"{LogLine(time_us, node, log.view, log.source, part)}\n" for part in split_text(log.text)
    )
    # A full disk or a deleted directory must not stop the cluster.
    with contextlib.suppress(OSError):
        append(place.node_log(node), text, LIMIT)


def choose_logs(cluster: int | None) -> ClusterPlace:
    """Return the given cluster, else the only running cluster, else the only stopped one."""
    kept = [place for place in list_kept() if place.logs.is_dir()]
    if cluster is not None:
        if ClusterPlace(cluster) not in kept:
            raise SsiError(f"cluster {cluster} has no logs", hint="see `ssi ls --all`")
        return ClusterPlace(cluster)
    meant = [place for place in list_running() if place in kept] or kept
    if not meant:
        raise SsiError(
            "there is no cluster, and there are no logs of an earlier one",
            hint="start one with `ssi start`",
        )
    if len(meant) > 1:
        ids = ", ".join(str(place.id) for place in meant)
        raise UsageError(f"several clusters have logs: {ids}", hint="choose a cluster with -c")
    return meant[0]


@dataclasses.dataclass(slots=True)
class _Log:
    """One log file and its last line, from which malformed lines take their time and source."""

    tail: Tail
    last: LogLine

    def read(self) -> list[LogLine]:
        """Return the lines that are new."""
        lines = []
        for text in self.tail.read_lines():
            parsed = parse_line(text)
            if parsed is None or parsed.node != self.last.node:
                parsed = dataclasses.replace(self.last, text=" ".join(split_text(text)))
            self.last = parsed
            lines.append(parsed)
        return lines


class ClusterLogs:
    """The logs of a cluster, or of some of its nodes."""

    def __init__(self, place: ClusterPlace | None, nodes: Collection[int]) -> None:
        """Without `nodes`, read all logs; without a `place`, those of physical nodes."""
        self._directory = place.logs if place else Path("/cluster")
        self._pattern = "*.log" if place else "node*/var/log/cluster/*.log"
        self._nodes = nodes
        self._logs: dict[Path, _Log] = {}

    def _find(self) -> None:
        """Open logs that are new."""
        for path in sorted(self._directory.glob(self._pattern)):
            found = re.match("node([0-9]{1,3})[./]", str(path.relative_to(self._directory)))
            node = int(found[1]) if found else HOST
            if path in self._logs or (self._nodes and node not in self._nodes):
                continue
            source = "ssid" if node else "supervisor"
            self._logs[path] = _Log(Tail(path), LogLine(0, node, 0, source, ""))

    def read(self) -> list[LogLine]:
        """Return the lines that are new, in order."""
        new: list[LogLine] = []
        self._find()
        for log in self._logs.values():
            new += log.read()
        return sorted(new, key=lambda line: line.time_us)

    def read_all(self) -> list[LogLine]:
        """Return all lines, including the rotated logs; call this before `read`."""
        self._find()
        lines: list[LogLine] = []
        for path, log in self._logs.items():
            if older(path).exists():
                former = Tail(older(path))
                lines += _Log(former, log.last).read()
                former.close()
        return sorted(lines + self.read(), key=lambda line: line.time_us)

    def close(self) -> None:
        """Close the files."""
        for log in self._logs.values():
            log.tail.close()
        self._logs.clear()

    def follow(self, output: int) -> Iterator[list[LogLine]]:
        """Yield new lines as they come, in order, until the logs are deleted.

        Raises BrokenPipeError when the descriptor `output` loses its reader.
        """
        with contextlib.closing(Watch([self._directory])) as watch:
            poll = select.poll()
            poll.register(watch, select.POLLIN)
            poll.register(output, 0)  # poll always reports errors and hangups
            waiting: list[LogLine] = []
            while True:
                watch.clear()  # before reading, so that any later change wakes the poll
                if not self._directory.is_dir():
                    return
                waiting = sorted(waiting + self.read(), key=lambda line: line.time_us)
                settled_us = now_us() - SETTLE_MS * 1000
                yield [line for line in waiting if line.time_us <= settled_us]
                waiting = [line for line in waiting if line.time_us > settled_us]
                events = dict(poll.poll(SETTLE_MS if waiting else POLL_MS))
                if output in events:
                    raise BrokenPipeError

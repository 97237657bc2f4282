# SPDX-License-Identifier: GPL-2.0-or-later
"""A user's tmux session with a window for each of some interactive programs."""

from __future__ import annotations

import shlex
from typing import NamedTuple

from ssi.testing import wait_until
from support.jobs import Desk


class Window(NamedTuple):
    """Steps before and after a move. Each has keys for tmux, and the text that must appear."""

    before: list[tuple[str, str]]
    after: list[tuple[str, str]]


def line(text: str) -> str:
    return f"{shlex.quote(text)} Enter"


def stopped(window: Window, keys: str = "C-z") -> Window:
    """Return a window whose program is stopped by Ctrl-Z during the move."""
    shown = window.before[-1][1]
    resume = ("C-l", ""), (line("jobs -l | wc -l | sed s/$/job/"), "1job"), (line("fg"), shown)
    return Window([*window.before, (keys, "Stopped")], [*resume, *window.after])


TOP = Window([(line("top -d 1"), "MiB Mem")], [("E", "GiB Mem")])
NANO = Window([(line("nano"), "GNU nano"), ("one", "one")], [("two", "onetwo")])
COMMON = {
    "top": TOP,
    "stopped-top": stopped(TOP),
    "stopped-nano": stopped(NANO, "C-t C-z"),
    "vmstat": Window(
        [(line("vmstat 1 | tee samples"), "swpd")],
        [("C-z", "Stopped"), (line("bg; tail -n0 -f samples | sed 's/.*/m''ore/;q'"), "more")],
    ),
    "watch": Window([(line("watch -n 1 ls"), "Every")], [("", "moved")]),
    "pager": Window([(line("more /proc/meminfo"), "MemTotal")], [("Space", "VmallocTotal")]),
    "python": Window([(line("python3"), ">>>"), (line("a = 6"), "")], [(line("a * 111"), "666")]),
    "stopped-sed": Window(
        [(line("sed s/in/out/"), ""), (line("inner"), "outner"), ("C-z", "Stopped")],
        [(line("fg"), ""), (line("input"), "output")],
    ),
    "background-reader": Window(
        [(line("set -b; sed s/in/out/ &"), "Stopped")],
        [(line("fg"), ""), (line("input"), "output")],
    ),
    "background-editor": Window(
        [(line("set -b; nano &"), "Stopped")], [(line("fg"), "GNU nano"), ("typed", "typed")]
    ),
    "in-proc": Window(
        [(line("cd /proc/sys/kernel; cat ostype"), "Linux")], [(line("wc -c ostype"), "6 ostype")]
    ),
}
"""The programs of the tests' root."""

PACKAGES = "htop", "less", "vim-tiny", "nodejs", "default-jdk-headless", "sudo"
_JAVA = (
    "class A { public static void main(String[] a) { System.out.println(6 * 111);"
    " System.out.println(new java.util.Scanner(System.in).nextInt() * 111); } }"
)
_VI = Window([(line("vi -N notes"), "[New"), ("ione", "one")], [("two", "onetwo")])
INSTALLED = {
    "htop": Window([(line("htop"), "Load average")], [("h", "CPU usage bar")]),
    "less": Window([(line("seq 500 | less"), "23")], [("G", "(END)")]),
    "vi": _VI,
    "sudo": Window([(line("sudo -s"), "root@")], [(line("id"), "uid=0")]),
    "node": Window([(line("node"), "Welcome"), (line("a = 6"), "")], [(line("a * 111"), "666")]),
    "java": Window([(line(f"echo '{_JAVA}' >A.java; java A.java"), "666")], [(line("7"), "777")]),
}
"""The programs of PACKAGES."""

ALLOW_SUDO = (
    "id 4242 || useradd -u 4242 worker; echo '#4242 ALL=NOPASSWD: ALL' >/etc/sudoers.d/desktop"
)


class Desktop(Desk):
    def __init__(self, cluster, node, windows):
        super().__init__(cluster, node)
        self.windows = windows
        self.run(node, "tmux -S socket new -d")
        self.pid = self.run(node, "tmux -S socket display -p '#{pid}'").strip()
        for name, window in windows.items():
            self.run(node, f"tmux -S socket neww -n {name}")
            self._play(node, name, [("", "$"), *window.before])

    def _play(self, node, name, steps):
        for keys, shown in steps:
            self.run(node, f"tmux -S socket send -t :={name} {keys or repr('')}")
            self._expect(node, name, shown)

    def _expect(self, node, name, shown):
        look = f"tmux -S socket capturep -pt :={name}"
        try:
            wait_until(lambda: shown in self.run(node, look), f"{name} shows {shown}")
        except TimeoutError as error:
            raise AssertionError(f"{error}:\n{self.run(node, look)}") from None

    def finish(self, node: int) -> None:
        self.run(node, "touch moved")
        for name, window in self.windows.items():
            self._play(node, name, window.after)
        self.run(node, "tmux -S socket kill-server")

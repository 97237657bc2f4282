#!/usr/lib/ssi/tools/bin/python3
# SPDX-License-Identifier: GPL-2.0-or-later
"""dbdemo.py FILE: a demo that prints the lines of FILE as records, and migrates when you ask.

    1-9    move to that node, and continue with the next record
    Enter  move to another node every few records, until a key is pressed
    q      quit

A migration is one call, ssi.api.migrate(). The terminal and the file need no special code, because
a process keeps its descriptors. The demo stays connected to the terminal where it was started, and
finds the next record only by the offset of the open file.
"""

import contextlib
import os
import random
import select
import sys
import termios
import time
from pathlib import Path
from typing import Any, BinaryIO

import ssi.api

MOVES_AFTER = 3
LOCAL_MODES = 3  # index in the result of tcgetattr


class Keys:
    """A terminal that gives each key at once, and does not show it."""

    def __init__(self) -> None:
        self._usual: list[Any] | None = None

    def want(self) -> None:
        """Set the terminal's modes, before each use.

        A shell restores the usual settings when the demo is stopped, and after `restart` the demo
        may have another terminal.
        """
        try:
            if os.tcgetpgrp(0) != os.getpgrp():
                return  # the keys are another job's
            settings = termios.tcgetattr(0)
        except OSError:
            return  # without a terminal there are no keys
        if settings[LOCAL_MODES] & termios.ICANON:
            self._usual = termios.tcgetattr(0)
            settings[LOCAL_MODES] &= ~(termios.ICANON | termios.ECHO)
            termios.tcsetattr(0, termios.TCSANOW, settings)

    def give_back(self) -> None:
        """Give the terminal its usual settings."""
        if self._usual:
            termios.tcsetattr(0, termios.TCSANOW, self._usual)


def read_key() -> str:
    """Return the key that has been pressed, "" if none has."""
    ready, _, _ = select.select([0], [], [], 0)
    return os.read(0, 1).decode("latin-1") if ready else ""


def compute() -> None:
    """Work hard for a second."""
    end = time.monotonic() + 1
    while time.monotonic() < end:
        pass


def move_to(node: int) -> None:
    """Move to a node; or stay, and say why."""
    try:
        ssi.api.migrate(node)
    except ssi.api.SsiError as error:
        print(f"cannot move to node {node}: {error}", flush=True)


def choose_node() -> int:
    """Return one of the other nodes that are up; this one if there are none."""
    here = ssi.api.node_number()
    return random.choice([node for node in ssi.api.membership().up if node != here] or [here])


def run(file: BinaryIO, keys: Keys) -> None:
    """Process records until the user quits."""
    wanders = False
    count = 0
    while True:
        record = file.readline()
        if not record:
            file.seek(0)
            continue
        print(f"node {ssi.api.node_number()}: {record.decode()}", end="", flush=True)
        compute()
        keys.want()
        count += 1
        key = read_key()
        if key == "q":
            return
        if key:
            wanders = key == "\n"
        if key and key in "123456789":
            move_to(int(key))
        elif wanders and count % MOVES_AFTER == 0:
            move_to(choose_node())


def main() -> None:
    """Open the file whose name is given."""
    if len(sys.argv) != 2:
        sys.exit("usage: dbdemo.py FILE")
    # Without a buffer: the offset is that of the record which is next.
    keys = Keys()
    with Path(sys.argv[1]).open("rb", buffering=0) as file, contextlib.ExitStack() as at_end:
        at_end.callback(keys.give_back)
        keys.want()
        run(file, keys)


if __name__ == "__main__":
    main()

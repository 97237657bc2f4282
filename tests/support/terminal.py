# SPDX-License-Identifier: GPL-2.0-or-later
"""A person's terminal: the output of `ssi console` or another command, and typed input."""

from __future__ import annotations

import contextlib
import io
import re
from collections.abc import Iterator
from typing import Any

import pexpect

from ssi.testing import wait_until
from support.clusters import Cluster
from support.person import Person

APPEARS_S = 60
ROWS, COLUMNS = 30, 100
DETACH = "\x1d"
FIRST_PASSWORD = "root"
PASSWORD = "mole-hill-77"

TAKEN = r"\x1b\[\?2004l\r"
"""What a shell says when it has taken a line."""
ASKS = r"\x1b\[\?2004h"
"""What a shell says when it can be typed to."""


class Terminal:
    """A terminal in which the person runs `argv`."""

    def __init__(self, person: Person, *argv: str) -> None:
        words = [*person.prefix, *argv]
        self._child: pexpect.spawn[bytes] = pexpect.spawn(
            words[0],
            words[1:],
            env=person.environment,
            cwd=str(person.home),
            timeout=APPEARS_S,
            dimensions=(ROWS, COLUMNS),
        )
        # Otherwise each thing typed waits for 50 ms.
        self._child.delaybeforesend = None
        self._child.logfile_read = self._shown = io.BytesIO()

    def type(self, text: str) -> None:
        """Type `text`; Enter is ``\\r``."""
        self._child.send(text)

    def expect(self, *patterns: str, timeout_s: float = APPEARS_S) -> int:
        """Wait until one of `patterns` appears; return which."""
        return self._child.expect(list(patterns), timeout=timeout_s)

    def is_open(self) -> bool:
        """Return whether the program still runs."""
        return self._child.isalive()

    @property
    def shown(self) -> str:
        """All output so far."""
        return self._shown.getvalue().decode(errors="replace")

    @property
    def before(self) -> str:
        """The output between the matches of the last two calls of `expect`."""
        return (self._child.before or b"").decode(errors="replace")

    @property
    def found(self) -> str:
        """The match of the last `expect`."""
        match: Any = self._child.match
        return str(match.group().decode())

    def run(self, line: str) -> str:
        """Run `line` in the shell; return the output."""
        # In two parts, so that the line itself is not taken for its output.
        self.type(f"{line}; printf '<%s>' en''d\r")
        self.expect(TAKEN)
        self.expect("<end>")
        return (self._child.before or b"").decode().replace("\r\n", "\n")

    def resize(self, rows: int, columns: int) -> None:
        """Make the window another size."""
        self._child.setwinsize(rows, columns)

    def check_resize(self, rows: int, columns: int) -> None:
        """Resize the window after `run`, and wait until the shell's terminal has that size."""
        # Before each prompt readline reads the size and writes it back, which may undo a resize.
        self.expect(ASKS)
        self.resize(rows, columns)
        wanted = f"{rows} {columns}\n"
        wait_until(lambda: self.run("stty size") == wanted, "the new size", timeout=10)

    def log_in(self, password: str = PASSWORD, *, change_to: str | None = None) -> None:
        """Log in as root at a fresh prompt, up to the shell's."""
        self.expect("login: ")
        self.type("root\r")
        self.expect("Password: ")
        self.type(f"{password}\r")
        if change_to:
            self.expect("choose another")
            for prompt in ("New password: ", "Retype new password: "):
                self.expect(prompt)
                self.type(f"{change_to}\r")
        self.expect(r"root@node\d+:~# ")

    def end(self) -> tuple[int | None, str]:
        """Wait until `ssi console` ends; return its exit status and its last words."""
        self._child.expect(pexpect.EOF)
        said = re.sub(r"\x1b\[[0-9;?]*\w", "", (self._child.before or b"").decode())
        self._child.close()
        return self._child.exitstatus, said

    def leave(self) -> None:
        """Detach."""
        self.type(DETACH)
        status, said = self.end()
        assert status == 0, said

    def close(self) -> None:
        """Close the window, whatever runs in it."""
        self._child.close(force=True)


@contextlib.contextmanager
def attached(cluster: Cluster, node: int) -> Iterator[Terminal]:
    """A terminal attached to the console of `node`."""
    with typing(cluster, "console", str(node)) as terminal:
        terminal.expect("to detach")
        yield terminal


@contextlib.contextmanager
def typing(cluster: Cluster, verb: str, *words: str) -> Iterator[Terminal]:
    """A terminal in which a verb of `ssi` runs."""
    terminal = Terminal(cluster.ssi.person, "ssi", verb, "-c", str(cluster.number), *words)
    try:
        yield terminal
    finally:
        terminal.close()

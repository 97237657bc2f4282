# SPDX-License-Identifier: GPL-2.0-or-later
"""Random choices for the fuzzers: valid messages, of which some get a few wrong bytes."""

from __future__ import annotations

import contextlib
import random
import socket

EDGES = tuple(
    sorted(
        {
            ((1 << bit) + step) % (1 << 64)
            for step in (-1, 0, 1)
            for bit in (0, 1, 2, 3, 5, 7, 8, 12, 15, 16, 18, 20, 31, 32, 63, 64)
        }
    )
)


class Dice(random.Random):
    """A seeded source of choices."""

    def pick[T](self, *choices: T) -> T:
        """Return one of the arguments."""
        return self.choice(choices)

    def edge(self, bits: int = 32) -> int:
        """Return an unsigned number near a power of two."""
        return self.choice(EDGES) % (1 << bits)

    def payload(self, limit: int = 70_000) -> bytes:
        """Return random bytes, mostly few."""
        return self.randbytes(self.randrange(limit if self.random() < 0.08 else 40))

    def mutate(self, data: bytes, chance: float = 0.2) -> bytes:
        """Return the data; with this chance cut, extended, or with other numbers in it."""
        if self.random() >= chance:
            return data
        width = self.pick(0, 1, 1, 4, 4, 4, 8)
        if not width or len(data) < width:
            return self.pick(data[: self.randint(0, len(data))], data + self.payload(999))
        at = self.randrange(min(len(data), self.pick(48, 200)) // width) * width
        number = self.pick(self.edge(8 * width), self.edge(8 * width), self.randrange(64))
        return self.mutate(data[:at] + number.to_bytes(width, "little") + data[at + width :], 0.3)


def exercise(dice: Dice, connection: socket.socket, data: bytes) -> None:
    """Send data on a non-blocking socket, drain the socket, or end it."""
    with contextlib.suppress(OSError):
        chance = dice.random()
        if chance < 0.7:
            connection.send(data)
        elif chance < 0.97:
            while connection.recv(1 << 18):
                pass
        elif chance < 0.99:
            connection.shutdown(dice.randrange(3))
        else:
            connection.close()

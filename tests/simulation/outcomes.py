# SPDX-License-Identifier: GPL-2.0-or-later
"""What comes of a fault at each point of a move, in the simulation and on kernels alike."""

STAYS, MOVES, ENDS = "stays", "moves", "ends"

WAYS = {"away": (1, 2), "on": (2, 3), "home": (2, 1)}

ALWAYS = dict.fromkeys(WAYS, MOVES)
NEVER = dict.fromkeys(WAYS, STAYS)
AGAIN = {**ALWAYS, "away": STAYS}
"""Another node's daemon has asked for the move, and asks the next daemon again."""

POINTS = {
    "departure-begun": {"": AGAIN, "criu": NEVER, "cut": NEVER},
    "departure-dumped": {"": AGAIN, "criu": NEVER, "cut": NEVER},
    "departure-sent": {"": AGAIN, "criu": NEVER, "cut": NEVER},
    "departure-ready": {"": ALWAYS, "criu": {**NEVER, "home": MOVES}, "cut": ALWAYS},
    "departure-committed": {"": ALWAYS, "criu": AGAIN, "cut": ALWAYS},
    "departure-followed": {"": ALWAYS, "criu": ALWAYS, "cut": ALWAYS},
    "departure-done": {"": ALWAYS, "criu": ALWAYS, "cut": ALWAYS},
    "arrival-begun": {"": NEVER, "cut": ALWAYS},
    "arrival-called": {"": {"home": STAYS}, "criu": {"home": ENDS}, "cut": {"home": MOVES}},
    "device-opening": {"": {"away": STAYS, "on": STAYS}},
    "arrival-restoring": {"": NEVER, "criu": NEVER, "cut": ALWAYS},
    "arrival-restored": {"": NEVER, "cut": ALWAYS},
    "arrival-ready": {"": ALWAYS, "criu": dict.fromkeys(WAYS, ENDS), "cut": ALWAYS},
    "arrival-ended": {"": ALWAYS, "criu": dict.fromkeys(WAYS, ENDS), "cut": ALWAYS},
}
"""What comes of it if the daemon that comes there is killed, CRIU is, or all of the daemon's
connections with other nodes break."""

SOURCE, TARGET, HOME = "source", "target", "home"

DEATHS = [
    ("away", "arrival-begun", TARGET, STAYS),
    ("away", "arrival-ready", TARGET, STAYS),
    ("away", "arrival-ended", TARGET, ENDS),
    ("away", "departure-ready", SOURCE, MOVES),
    ("away", "departure-dumped", SOURCE, ENDS),
    ("on", "departure-dumped", SOURCE, ENDS),
    ("on", "departure-ready", SOURCE, ENDS),
    ("on", "departure-done", SOURCE, MOVES),
    ("on", "departure-dumped", HOME, MOVES),
    ("on", "departure-ready", HOME, MOVES),
    ("on", "departure-committed", HOME, MOVES),
    ("on", "arrival-ready", TARGET, STAYS),
    ("on", "arrival-ended", TARGET, ENDS),
    ("home", "departure-dumped", SOURCE, ENDS),
    ("home", "departure-ready", SOURCE, MOVES),
    ("home", "departure-done", SOURCE, MOVES),
    ("home", "arrival-begun", TARGET, STAYS),
    ("home", "arrival-restoring", TARGET, STAYS),
    ("home", "arrival-ended", TARGET, ENDS),
]
"""Which node dies at a point of the daemon's there (of the source's, for the home), and what comes
of the process. What ends with the node that it came from ends with its parent."""

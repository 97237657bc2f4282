# SPDX-License-Identifier: GPL-2.0-or-later
"""The benches; each runs as `python -m bench.NAME`, with this checkout's code and test support."""

import sys
from pathlib import Path

sys.path[:0] = [str(Path(__file__).resolve().parents[1] / name) for name in ("src", "tests")]

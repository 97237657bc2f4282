# SPDX-License-Identifier: GPL-2.0-or-later
"""The command `ssi` of this very installation, as a child process."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

from ssi.common.errors import SsiError
from ssi.host.paths import TOP


def run_ssi(*words: str, **variables: str) -> str:
    """Run ``ssi WORDS``, and return its output; raises SsiError with its messages."""
    __tracebackhide__ = True
    script = TOP / "bin/ssi"
    program = [str(script)] if script.exists() else [sys.executable, "-P", "-m", "ssi"]
    # The Debian package has its libraries beside TOP.
    environment = {
        **os.environ,
        **variables,
        "PYTHONPATH": f"{TOP / 'src'}{os.pathsep}{TOP.parent}",
    }
    # In a group of its own, the command gets one SIGINT at Ctrl-C, and has time to clean up.
    with subprocess.Popen(
        [*program, *words],
        env=environment,
        process_group=0,
        text=True,
        errors="replace",
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    ) as process:
        try:
            output, errors = process.communicate()
        except BaseException:
            process.send_signal(signal.SIGINT)
            process.communicate()
            raise
    if process.returncode:
        raise SsiError(f"ssi {words[0]} has failed with status {process.returncode}:\n{errors}")
    return output

# SPDX-License-Identifier: GPL-2.0-or-later
"""Programs in Python, Java and JavaScript, whose output depends only on their number of rounds."""

from __future__ import annotations

from typing import NamedTuple

from ssi.host.paths import TOP
from support.clusters import Cluster
from support.packages import install_packages

DIRECTORY = "/srv/runtimes"


class Runtime(NamedTuple):
    package: str
    source: str
    command: str


RUNTIMES = {
    "python": Runtime("python3", "work.py", f"python3 {DIRECTORY}/work.py"),
    "java": Runtime("default-jdk-headless", "Work.java", f"java -cp {DIRECTORY} Work"),
    "node": Runtime("nodejs", "work.js", f"node {DIRECTORY}/work.js"),
}


def install_runtime(cluster: Cluster, name: str) -> str:
    """Install a runtime and its program for all users; return the command, without the rounds."""
    package, source, command = RUNTIMES[name]
    install_packages(cluster, package)
    path = f"{DIRECTORY}/{source}"
    cluster.write_program(path, (TOP / "tests/programs/runtimes" / source).read_text())
    if name == "java":
        cluster.run(1, "javac", path)
    return command

# SPDX-License-Identifier: GPL-2.0-or-later
"""The host's proxies, for commands in a node that download something."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping

from ssi.common.wire import Value
from ssi.host.build.mirrors import read_acquire_options
from ssi.host.scripts import read_script_beside

VARIABLES = frozenset({"http_proxy", "https_proxy", "ftp_proxy", "all_proxy", "no_proxy"})
OWN = "localhost,127.0.0.1,node1"

LOOPBACK = re.compile(r"(\w+://)?([^/]*@)?(localhost|127\.[\d.]+|0\.0\.0\.0|\[::1])([:/]|$)", re.I)

PROLOGUE = read_script_beside(__file__, "proxies.sh")
"""The start of a script that has `Proxies.environment`."""


class Proxies(Value):
    """The settings that a node can use."""

    environment: Mapping[str, str]
    note: str
    """Names the settings that were left out, if any."""


def choose_proxies(apt_lines: Iterable[str], environment: Mapping[str, str]) -> Proxies:
    """Return the settings without those that mean the host itself: its loopback and programs."""
    variables, settings, dropped = {}, "", []
    for line in apt_lines:
        name, _, value = line.partition(" ")
        if LOOPBACK.match(value.strip('";')) or name.lower().endswith("detect"):
            dropped.append(name)
        elif not value.startswith('"/'):  # a file of the host, such as CAInfo
            settings += f"{line}\n"
    for name, value in environment.items():
        if name.lower() not in VARIABLES:
            continue
        if name.lower() != "no_proxy" and LOOPBACK.match(value):
            dropped.append(name)
        else:
            variables[name] = value
    if variables:  # a set-up script may ask its own servers
        given = variables.get("no_proxy") or variables.get("NO_PROXY")
        variables["no_proxy"] = f"{given},{OWN}" if given else OWN
    note = f"nodes cannot use a proxy that only the host reaches: {', '.join(dropped)} left out"
    return Proxies({**variables, "SSI_APT_SETTINGS": settings}, note if dropped else "")


def read_proxies() -> Proxies:
    """Return the proxies of the host's apt and of this process."""
    return choose_proxies(read_acquire_options(), os.environ)

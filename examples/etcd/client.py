# SPDX-License-Identifier: GPL-2.0-or-later
"""Runs in a node: `client.py HOST:PORT` sends each input line to etcd, and prints the result.

A line is a number and put, get or stale. The number is also the value of a put.
"""

import base64
import http.client
import json
import sys
from typing import Any

KEY = base64.b64encode(b"register").decode()


def call(method: str, **fields: object) -> dict[str, Any]:
    """Return etcd's answer, or raise OSError or HTTPException."""
    connection = http.client.HTTPConnection(sys.argv[1], timeout=3)
    connection.request("POST", f"/v3/kv/{method}", json.dumps({"key": KEY, **fields}))
    response = connection.getresponse()
    if response.status != http.client.OK:
        raise OSError(response.reason)
    return dict(json.load(response))


for number, verb in map(str.split, sys.stdin):
    try:
        if verb == "put":
            call("put", value=base64.b64encode(number.encode()).decode())
            result = number
        else:
            found = call("range", serializable=verb == "stale").get("kvs")
            result = base64.b64decode(found[0]["value"]).decode() if found else "0"
    except (OSError, http.client.HTTPException):
        result = "unknown"
    print(number, result, flush=True)

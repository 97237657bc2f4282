# SPDX-License-Identifier: GPL-2.0-or-later
"""An error in ssid harms as little as possible, and `ssi ls -v` and `ssi logs` show it."""

from __future__ import annotations

import ast
import codecs
import contextlib
import sys
from collections.abc import Iterator

import pytest

from ssi.host.build.ramdisk import own_sources
from ssi.testing import wait_until
from support.clusters import (
    FIND_DAEMON,
    Cluster,
    Ssi,
    answers,
    kill_daemon,
    run_in_ramdisk,
    started,
)

CVIP = "<cvip><ip_addr>{}</ip_addr></cvip>\n"

# Python loads a codec, and an import inside a function, only when the line runs.
LOADS = """\
import codecs, importlib, sys, traceback
sys.path.insert(0, "/usr/lib/ssi")
for kind, _, name in (word.partition(":") for word in sys.argv[1:]):
    try:
        codecs.lookup(name) if kind == "codec" else importlib.import_module(name)
    except (LookupError, ImportError):
        print(kind, name)
try:
    sys.pth
except AttributeError:
    assert "AttributeError" in traceback.format_exc()
"""


@pytest.fixture(scope="module")
def single(ssi: Ssi) -> Iterator[Cluster]:
    with started(ssi, 1) as cluster:
        yield cluster


def trouble(cluster: Cluster) -> str:
    return str(cluster.status()[1]["trouble"])


def logs(cluster: Cluster) -> str:
    return cluster.ssi("logs", "-c", str(cluster.number), "1")


def find_daemon(cluster: Cluster) -> str:
    return run_in_ramdisk(cluster, 1, f"{FIND_DAEMON} echo $daemon").out


def write_conf(cluster: Cluster, data: bytes) -> None:
    cluster.run(1, "sh", "-c", "cat >/etc/cvip.conf", given=data)


def list_loaded() -> Iterator[str]:
    """Yield each standard module that the nodes' code imports, and each codec that it names."""
    for path in own_sources():
        for node in ast.walk(ast.parse(path.read_text())):
            names = []
            if isinstance(node, ast.Import):
                names = [alias.name for alias in node.names]
            elif isinstance(node, ast.ImportFrom):
                names = [node.module or ""]
            elif isinstance(node, ast.Constant) and isinstance(node.value, str):
                with contextlib.suppress(LookupError, ValueError):
                    # Other aliases are ordinary words, such as "us" and "hex".
                    name = node.value
                    if name.isascii() and codecs.lookup(name).name == name != "hex":
                        yield f"codec:{name}"
            yield from (f"module:{n}" for n in names if n.split(".")[0] in sys.stdlib_module_names)


def test_the_ramdisk_has_each_module_and_codec_that_the_code_names(single: Cluster) -> None:
    loaded = sorted(set(list_loaded()))
    assert {"module:asyncio", "codec:utf-16-le"} <= set(loaded)
    done = single.try_run(1, "python3", "-IS", "-c", LOADS, *loaded, ramdisk=True)
    assert (done.status, done.out, done.err) == (0, "", "")


def test_a_file_saved_as_utf_16_is_read(single: Cluster) -> None:
    write_conf(single, CVIP.format("192.168.50.201").encode("utf-16"))
    wait_until(lambda: "50.201" in single.try_run(1, "cluster", "-a").out, "it is listed")
    assert not trouble(single)


def test_a_failing_service_is_shown_and_ssid_goes_on(single: Cluster) -> None:
    daemon = find_daemon(single)
    assert not run_in_ramdisk(single, 1, "rm /usr/lib/python3*/encodings/utf_32_be.pyc").status
    write_conf(single, codecs.BOM_UTF32_BE + "\n".encode("utf-32-be"))
    wait_until(lambda: "cvip.conf fails (LookupError: " in trouble(single), "the trouble is shown")
    write_conf(single, CVIP.format("192.168.50.202").encode())
    wait_until(lambda: "50.202" in single.run(1, "cluster", "-a"), "the mended file is read")
    assert find_daemon(single) == daemon
    assert "in decode_text" in logs(single)
    assert single.tracebacks.read()


def test_a_daemon_that_stands_still_is_shown_with_its_place(single: Cluster) -> None:
    # ssid's next log line blocks until the FIFO has a reader.
    script = """log=/run/ssi/ssid.log; rm $log; mkfifo $log
        (sleep 24; exec 3<>$log; rm $log; sleep 5) >/dev/null 2>&1 &
        echo wrong >/sysroot/etc/cvip.conf"""
    run_in_ramdisk(single, 1, script)
    wait_until(lambda: "ssid has not answered for" in trouble(single), "the trouble is shown")
    wait_until(
        lambda: "in follow_conf" in logs(single).partition("has been blocked")[2], "its place"
    )
    wait_until(lambda: "not answered" not in trouble(single), "the trouble has ended")


def test_a_crash_loop_is_shown_with_its_traceback(single: Cluster) -> None:
    # ssid cannot start without /dev/kmsg; /run/ssid.starts has a line for each start.
    script = f"""{FIND_DAEMON} mv /dev/kmsg /dev/away; : >/run/ssid.starts
        (until [ $(wc -l </run/ssid.starts) -ge 3 ]; do sleep 0.1; done; mv /dev/away /dev/kmsg) &
        kill -9 $daemon; wait"""
    run_in_ramdisk(single, 1, script)
    wait_until(lambda: "ssid was restarted" in trouble(single), "the trouble is shown")
    wait_until(lambda: single.status()[1]["state"] == "ready" and answers(single, 1), "it is back")
    assert "No such file or directory: '/dev/kmsg'" in logs(single)
    assert single.tracebacks.read()


def test_a_new_daemon_bears_a_file_system_that_was_unmounted(single: Cluster) -> None:
    single.run(1, "umount", "/dev/mqueue")
    kill_daemon(single, 1)
    wait_until(lambda: answers(single, 1), "it is back")
    daemon = find_daemon(single)
    write_conf(single, CVIP.format("192.168.50.203").encode())
    wait_until(lambda: "50.203" in single.try_run(1, "cluster", "-a").out, "its services run")
    assert find_daemon(single) == daemon


def test_the_first_close_of_a_file_in_proc_does_not_wait_for_the_daemon(single: Cluster) -> None:
    """A child of ssid closes the files of ssid's threads, while ssid waits for the child's exec."""
    pid = single.run(1, "sh", "-c", "setsid sleep 1d </dev/null >/dev/null 2>&1 & echo $!").strip()
    script = f"""{FIND_DAEMON} (sleep 15; echo waited; kill -CONT $daemon) &
        exec 3</proc/{pid}/root/proc/cpuinfo; kill -STOP $daemon
        exec 3<&-; kill $!; kill -CONT $daemon; echo closed"""
    assert run_in_ramdisk(single, 1, script).out == "closed\n"


# In front of the real module, once.
SLOW_ASYNCIO = """\
import os, sys, time
os.unlink(__file__)
time.sleep(12)
del sys.modules["asyncio"]
sys.path_importer_cache.clear()
import asyncio
"""


def test_a_command_waits_for_a_daemon_that_loads_slowly(single: Cluster) -> None:
    """On a busy node ssid loads for longer than a command waits for a missing ssid."""
    write = "sh", "-c", "cat >/usr/lib/ssi/asyncio.py"
    assert single.try_run(1, *write, given=SLOW_ASYNCIO.encode(), ramdisk=True).status == 0
    script = f"kill -9 {int(find_daemon(single))}; sleep 1; clusternode_num >/run/said 2>&1"
    single.try_run(1, "setsid", "--fork", "--wait", "sh", "-c", script)
    wait_until(lambda: answers(single, 1), "the daemon is back")
    wait_until(lambda: single.try_run(1, "cat", "/run/said").out, "the command has ended")
    assert single.run(1, "cat", "/run/said") == "1\n"
    assert single.run(1, "nice") == "0\n"


def test_the_daemon_has_a_priority_that_its_children_lack(single: Cluster) -> None:
    script = f'{FIND_DAEMON} cut -d" " -f19 /proc/$daemon/stat /proc/$(pidof porter -s)/stat'
    assert run_in_ramdisk(single, 1, script).out.split() == ["-15", "0"]

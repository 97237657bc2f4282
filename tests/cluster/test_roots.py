# SPDX-License-Identifier: GPL-2.0-or-later
"""The demos of the HOWTO of 2002, on roots that a normal user has made of other distributions."""

from __future__ import annotations

import io
import json
import os
import shutil
import struct
import tarfile

import pytest

from ssi.common.tools import BIN
from ssi.testing import wait_until
from support.clusters import started
from support.marks import slowly
from support.roots import make_sample
from support.terminal import FIRST_PASSWORD, PASSWORD, attached, typing
from support.tree import find_tool

pytestmark = pytest.mark.timeout(900)

SUITES = "bookworm", "forky"

LACKS = {
    "bookworm": {"python3"},
    "forky": {"python3"},
    "layered": {"login", "bash", "python3", "hooks"},
}

UNIT = b"""\
[Service]
DynamicUser=yes
StateDirectory=noter
SystemCallFilter=@system-service
ExecStart=/bin/sh -c 'echo begun; echo node${SSI_NODE} >/var/lib/noter/node; exec sleep 1001'
[Install]
WantedBy=multi-user.target
"""
SCRIPT = """\
#!/bin/sh
### BEGIN INIT INFO
# Provides: older
# Default-Start: 2 3 4 5
### END INIT INFO
[ "$1" != start ] || { echo node$SSI_NODE >/root/older; sleep 1002 >/dev/null 2>&1 & }
"""


@pytest.fixture(
    scope="module", params=["layered", "bookworm", "centos7", *slowly("forky", "musl", "centos6")]
)
def kind(request):
    if request.param.startswith("centos") and not shutil.which("micromamba"):
        pytest.skip("micromamba fetches CentOS's C library from conda-forge: install it")
    for name in "umoci", "skopeo":
        find_tool(name, name)
    return request.param


@pytest.fixture(scope="module")
def duo(builder, kind):
    """The person gets no new privileges, and so no subordinate IDs."""
    shutil.copyfile(make_sample(kind), builder.person.home / "archive")
    assert (
        builder("build", "root", "--from", "archive", "-o", "my.img", "--size", "2G") == "my.img\n"
    )
    with started(builder, 2, "-r", "my.img", "-m", "256") as cluster:
        assert not (cluster.logs / "renewal.log").exists()
        yield cluster


def sh(cluster, node, script):
    return cluster.run(node, "sh", "-ec", script)


def test_login_dbdemo_and_vi_on_another_node(duo):
    with attached(duo, 1) as console:
        for prompt, answer in (
            ("login: ", "root"),
            ("Password: ", FIRST_PASSWORD),
            ("New password: ", PASSWORD),
            ("Retype.*: ", PASSWORD),
            ("~# ", "cd dbdemo"),
        ):
            console.expect(prompt)
            console.type(f"{answer}\r")
        for program in "dbdemo", "dbdemo.py":
            console.expect("dbdemo# ")
            console.type(f"./{program} alphabet\r")
            for node, key in "12", "21", "1q":
                console.expect(rf"node {node}: \w+")
                console.type(key)
        console.expect("dbdemo# ")
        console.type("onnode 2 vi /root/note\r")
        console.expect("note.* 1/1")
        console.type("ihello\x1b")
        console.expect("- /root/note .Modified")
        console.type(":wq\r")
        console.expect("dbdemo# ")
    assert duo.run(1, "cat", "/root/note") == "hello\n"


def test_ps_and_kill(duo):
    pids = [sh(duo, 2, "sleep 777 >/dev/null 2>&1 & echo $!").strip() for _ in "12"]

    def listed():
        return {*duo.run(1, "ps", "-e", "-o", "pid").split()} & {*pids}

    wait_until(lambda: listed() == {*pids}, "ps shows both")
    duo.run(1, "kill", pids[0])
    duo.ssi("kill", "-c", str(duo.number), pids[1])
    wait_until(lambda: not listed(), "both have ended")


def test_a_fifo_and_another_nodes_console(duo):
    assert sh(duo, 1, "mkfifo fifo; onnode 2 sh -c 'hostname >fifo' & cat fifo") == "node2\n"
    with attached(duo, 2) as console:
        sh(duo, 1, "echo Hello World >/devfs/node2/console")
        console.expect("Hello World")


def test_features_name_what_the_root_lacks(duo, kind):
    rows = json.loads(duo.run(1, "cluster", "features", "--json"))
    lacking = {row["feature"] for row in rows if row["present"] == "no"}
    assert lacking == LACKS.get(kind, {"bash", "python3", "hooks"})


def test_the_roots_c_library_loads_libssi_and_the_levellers_library(duo, kind):
    command, wanted = "portable echo x", "2\nx\nx\nx\n"
    if kind in SUITES:
        command, wanted = "LD_PRELOAD=$LD_PRELOAD:libssi.so.1 env echo x", "x\n"
    done = duo.try_run(1, "bash-ll", "-c", f"LD_BIND_NOW=1 {command}")
    assert (done.status, done.out, done.err) == (0, wanted, "")


def test_commands_that_need_ssis_own_tools(duo):
    duo.ssi("cp", "-c", str(duo.number), "1:/etc/hosts", "hosts")
    assert "node2" in (duo.ssi.person.home / "hosts").read_text()
    assert (
        duo.node(2).run("sh", "-c", "echo $A $PWD", env={"A": "a"}, cwd="/etc").stdout == "a /etc\n"
    )
    duo.run(1, "mount", "--bind", "/root/dbdemo", "/home")
    assert "alphabet" in duo.run(2, "ls", "/home")
    duo.run(2, "umount", "/home")
    assert "--unit" in duo.run(1, "journalctl", "--help")
    assert int(duo.run(1, "nproc")) >= 2
    assert 2000 < int(duo.run(1, "df", "-m", "/").split()[-5]) <= 2048
    with typing(duo, "exec", "-it", "1", "cluster", "top") as terminal:
        terminal.expect("agetty")
        terminal.type("q")
        assert terminal.end()[0] == 0


def test_what_is_special_to_the_image(duo, kind):
    if kind == "layered":
        found = sh(duo, 2, "find /srv /run/server | sort; echo $WORDS ${PATH%%:*}").split()
        assert (
            " ".join(found)
            == "/run/server /srv /srv/kept /srv/opaque /srv/opaque/new it's a /opt/app"
        )
    elif kind in SUITES:
        duo.install("memcached", "procps")
        assert duo.run(2, "systemctl", "is-active", "memcached") == "active\n"
        assert duo.run(2, "readlink", "-f", "/bin/ps") == "/usr/bin/ps\n"
    assert duo.run(1, "readlink", "-f", "/sbin/reboot") == "/usr/lib/ssi/command\n"


def test_a_unit_and_an_init_script_outlive_their_node(duo):
    duo.run(1, "tee", "/etc/systemd/system/noter.service", given=UNIT)
    duo.write_program("/etc/init.d/older", SCRIPT)
    duo.run(2, "systemctl", "enable", "--now", "noter", "older")
    assert duo.run(2, "systemctl", "is-enabled", "noter", "older") == "enabled\nenabled\n"

    def find_nodes(asked):
        return duo.try_run(asked, "cat", "/var/lib/noter/node", "/root/older").out.split()

    wait_until(lambda: len(find_nodes(1)) == 2, "both run")
    wait_until(lambda: "begun" in duo.run(2, "journalctl", "-u", "noter"), "the unit has a log")
    first = int(find_nodes(1)[0].removeprefix("node"))
    other = 3 - first
    duo.crash(first)
    wait_until(lambda: find_nodes(other) == [f"node{other}"] * 2, "the other node runs both")


def test_a_root_without_any_program_boots_and_keeps_owners_and_attributes(builder):
    entries = (1, 6, -1), (2, 4, 1234), (4, 4, -1), (16, 4, -1), (32, 4, -1)
    acl = b"\2\0\0\0" + b"".join(struct.pack("<HHi", *one) for one in entries)
    headers = {
        "named": {"SCHILY.acl.access": "user::rw-,user:ann:r--,group::r--,mask::r--,other::r--"},
        "raw": {"SCHILY.xattr.system.posix_acl_access": os.fsdecode(acl)},
        "etc/passwd": {"SCHILY.xattr.user.a": "b", "SCHILY.xattr.security.selinux": "label"},
    }
    account = b"ann:x:1234:1::/:/bin/sh"
    with tarfile.open(builder.person.home / "bare.tar", "w") as tar:
        for name, table in headers.items():
            info = tarfile.TarInfo(name)
            info.uid, info.size, info.pax_headers = 70000, len(account), table
            tar.addfile(info, io.BytesIO(account))
    builder("build", "root", "--from", "bare.tar", "-o", "bare.img", "--size", "256M")
    script = f"import os; print([os.getxattr(f, a) for f in {[*headers]} for a in os.listxattr(f)])"
    with started(builder, 1, "-r", "bare.img") as cluster:
        found = cluster.node(1).run(f"{BIN}/python3", "-c", script, cwd="/").stdout
        assert found == f"{[acl, acl, b'b']}\n"
        assert sh(cluster, 1, "stat -c %u /raw; id -un; id -u ann") == "70000\nroot\n1234\n"

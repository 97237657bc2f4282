# SPDX-License-Identifier: GPL-2.0-or-later
"""All nodes share /run, and a service on several nodes has its files on each."""

import pytest

from ssi.testing import wait_until
from support.packages import install_packages

OWN_CLUSTER = ("-m", "400")

SERVER = """\
#!/usr/bin/python3
import os, socket, sys
server = socket.create_server(f"/run/{sys.argv[1]}/socket", family=socket.AF_UNIX)
os.symlink(f"{sys.argv[1]}/socket", f"/run/{sys.argv[1]}.new")
os.rename(f"/run/{sys.argv[1]}.new", f"/run/{sys.argv[1]}.link")
while True:
    server.accept()[0].send(open("/etc/hostname", "rb").read().strip())
"""
CLIENT = """\
import os, socket, sys
os.chdir("/run")
client = socket.socket(socket.AF_UNIX)
client.connect(sys.argv[1] + ".link")
print(client.recv(9).decode(), end="")
"""


def sh(cluster, node, script):
    return cluster.run(node, "sh", "-ec", script)


def ask_all(cluster, name):
    return [cluster.try_run(node, "python3", "-c", CLIENT, name).out for node in cluster.status()]


def start(cluster, name, settings):
    unit = f"[Service]\n{settings}\n".encode()
    cluster.run(1, "tee", f"/etc/systemd/system/{name}.service", given=unit)
    cluster.run(1, "systemctl", "start", name)


def serve(cluster, name):
    cluster.write_program("/srv/server", SERVER)
    start(cluster, name, f"PrivateTmp=yes\nRuntimeDirectory={name}\nExecStart=/srv/server {name}")


@pytest.mark.short
def test_a_users_files_are_everywhere(trio):
    sh(trio, 1, "mkdir /run/mine; cd /run/mine; exec 3>pid; migrate 2 $$; echo 1 >&3")
    assert sh(trio, 3, "ls /run | grep -x mine; cat /run/mine/pid; rm -r /run/mine") == "mine\n1\n"


def test_each_node_reaches_its_own_instance(trio):
    serve(trio, "each")
    sh(trio, 1, "systemctl stop each")
    sh(trio, 1, "echo 'each:2345:service@all:each' >>/etc/inittab.ssi; telinit q")
    sh(trio, 1, "systemctl start each")
    wait_until(lambda: sorted(ask_all(trio, "each")) == ["node1", "node2", "node3"], "all answer")
    sh(trio, 2, "rm /run/each.link; ! test -L /run/node/each.link")
    sh(trio, 2, ": >/run/node/held; flock /run/held sh -c '! flock -n /run/node/held true'")


def test_a_service_keeps_its_mark(trio):
    script = "ulimit -R unlimited && ! ulimit -R 5 && exec setsid -f sleep 1000059"
    start(trio, "limits", f"Type=forking\nExecStart=bash -c '{script}'")
    sh(trio, 2, "systemctl is-active limits; systemctl stop limits; ! pgrep -fx 'sleep 1000059'")


def test_clients_of_debians_servers_work_on_every_node(trio):
    install_packages(trio, "at", "munge", "nginx", "bubblewrap")
    for node in 1, 2, 3:
        assert "atd" not in sh(trio, node, f"echo touch /srv/at{node} | at now 2>&1")
        sh(trio, node, f"until [ -e /srv/at{node} ]; do sleep 0.2; done; munge -n; nginx -s reload")


@pytest.mark.parametrize("user", [0, 65534])
def test_bubblewrap(trio, user):
    install_packages(trio, "bubblewrap")
    box = "bwrap --unshare-all --ro-bind / / --proc /proc --dev /dev --chdir /"
    assert sh(trio, 2, f"setpriv --reuid {user} {box} readlink /proc/self") == "2\n"


def test_a_service_finds_its_directory_empty_after_a_crash(trio):
    sh(trio, 1, "onall mkdir /run/node/once")  # as tmpfiles.d makes it
    serve(trio, "once")
    wait_until(lambda: ask_all(trio, "once") == ["node1"] * 3, "all nodes reach the service")
    trio.crash(1)
    wait_until(lambda: ask_all(trio, "once") == ["node2"] * 2, "the service is back")

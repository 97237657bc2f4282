# SPDX-License-Identifier: GPL-2.0-or-later
"""Services that apt installs run once in the cluster or on each node, whatever dies."""

from __future__ import annotations

import re
from collections.abc import Iterator

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, kill_daemon, started
from support.packages import install_packages

ONCE = {"cron", "mosquitto", "nginx", "redis-server", "webhook"}

JOB = "* * * * * root date >>/root/job\n"


@pytest.fixture(scope="module")
def trio(ssi: Ssi) -> Iterator[Cluster]:
    """Three nodes with services from Debian."""
    with started(ssi, 3, "-m", "400") as cluster:
        cluster.run(1, "sh", "-c", "echo '[]' >/etc/webhook.conf")
        install_packages(cluster, "cron", "nginx", "webhook", "acl", "mosquitto", "redis-server")
        cluster.run(1, "tee", "/etc/cron.d/job", given=JOB.encode())
        # A test that runs first crashes node 1 at once.
        cluster.run(1, "sync")
        yield cluster


def running(cluster: Cluster, *names: str) -> dict[str, list[int]]:
    """Return on which nodes daemons of these names run."""
    found: dict[str, list[int]] = {name: [] for name in names}
    for node in sorted(cluster.status()):
        living = "SSI_PROC=local ps -eo state=,comm= | grep -v ^Z"
        words = cluster.run(node, "sh", "-c", living).split()
        for name in set(words) & set(names):
            found[name].append(node)
    return found


def init_node(cluster: Cluster) -> int:
    """Return where init runs, when all nodes have heard of it."""
    found: set[int] = set()

    def is_known() -> bool:
        found.clear()
        found.update(int(row["init_node"]) for row in cluster.status().values())
        return len(found) == 1

    wait_until(is_known, "the nodes name one init node")
    return found.pop()


def wait_services(cluster: Cluster, **others: list[int]) -> None:
    """Wait until each service runs on the init node, or on those of `others`, and nowhere else."""
    wanted = {name: [init_node(cluster)] for name in ONCE} | others
    wait_until(lambda: running(cluster, *wanted) == wanted, f"these run: {wanted}")


def add_unit(cluster: Cluster, name: str, *lines: str) -> None:
    """Write and enable a unit, and have init start it."""
    unit = "\n".join(("[Service]", *lines, "[Install]", "WantedBy=multi-user.target", ""))
    cluster.run(1, "tee", f"/etc/systemd/system/{name}.service", given=unit.encode())
    cluster.run(1, "sh", "-c", f"systemctl enable {name} && telinit q")


def test_what_apt_installs_runs_once_or_everywhere(trio: Cluster) -> None:
    wait_services(trio, sshd=[1, 2, 3])


def test_files_in_run_are_made(trio: Cluster) -> None:
    trio.run(1, "tee", "/etc/tmpfiles.d/own.conf", given=b"d /run/own 0755 root root\n")
    trio.run(1, "systemd-tmpfiles", "--create", "own.conf")
    trio.run(1, "test", "-d", "/run/own")


def test_what_programs_log_is_found(trio: Cluster) -> None:
    trio.node(2).wait_until("test", "-S", "/dev/log")
    trio.run(2, "logger", "hello")
    trio.run(3, "onnode", "2", "logger", "from three")
    log = "/cluster/node2/var/log/cluster/syslog"
    wait_until(lambda: "from three" in trio.try_run(1, "cat", log).out, "node 2 has logged it")
    assert "hello" in trio.run(2, "cat", "/var/log/syslog")


def test_a_service_is_looked_after_from_any_node(trio: Cluster) -> None:
    here = init_node(trio)
    there = max({1, 2, 3} - {here})
    assert "active (running)" in trio.run(there, "service", "nginx", "status")
    trio.run(there, "service", "nginx", "stop")
    assert running(trio, "nginx") == {"nginx": []}
    assert trio.try_run(there, "service", "nginx", "status").status == 3
    kill_daemon(trio, here)
    trio.run(there, "/etc/init.d/nginx", "start")
    wait_services(trio)


def test_a_line_of_inittab_moves_a_service(trio: Cluster) -> None:
    other = max({1, 2, 3} - {init_node(trio)})
    trio.run(1, "cp", "/etc/inittab.ssi", "/etc/inittab.kept")
    line = f"we:2345:service@{other}:nginx mosquitto\n"
    trio.run(1, "tee", "-a", "/etc/inittab.ssi", given=line.encode())
    trio.run(1, "telinit", "q")
    wait_services(trio, nginx=[other], mosquitto=[other])
    trio.run(1, "mv", "/etc/inittab.kept", "/etc/inittab.ssi")
    trio.run(1, "telinit", "q")
    wait_services(trio)


def pids(cluster: Cluster, name: str) -> list[str]:
    """Return the processes of that name, without zombies: init reaps only once a second."""
    lines = cluster.try_run(1, "ps", "-C", name, "-o", "state=,pid=").out.splitlines()
    return [line.split()[1] for line in lines if not line.startswith("Z")]


def test_a_services_process_is_not_moved(trio: Cluster) -> None:
    wait_services(trio)
    other = max({1, 2, 3} - {init_node(trio)})
    for name in "redis-server", "cron":
        refused = trio.try_run(other, "migrate", "--check", min(pids(trio, name), key=int))
        assert "is part of a service" in refused.out + refused.err
    (pid,) = pids(trio, "redis-server")
    assert "is part of a service" in trio.try_run(other, "migrate", str(other), pid).err


def test_a_packages_unit_wins_over_its_script(trio: Cluster) -> None:
    """The script of Debian 13's mosquitto looks for a PID file that the broker does not write."""
    wait_services(trio)
    (first,) = pids(trio, "mosquitto")
    assert "active (running)" in trio.run(2, "service", "mosquitto", "status")
    trio.run(2, "service", "mosquitto", "start")
    assert pids(trio, "mosquitto") == [first]
    trio.run(2, "service", "mosquitto", "restart")
    assert len(set(pids(trio, "mosquitto")) - {first}) == len(pids(trio, "mosquitto")) == 1
    trio.run(2, "service", "mosquitto", "stop")
    assert running(trio, "mosquitto") == {"mosquitto": []}
    assert trio.try_run(2, "service", "mosquitto", "status").status == 3
    trio.run(2, "service", "mosquitto", "start")


def test_a_daemon_replaces_its_main_process(trio: Cluster) -> None:
    """`upgrade` is an action of nginx's script alone: a new master succeeds the old one."""

    def find_main() -> str:
        return trio.run(3, "systemctl", "show", "-P", "MainPID", "nginx").strip()

    wait_services(trio)
    first = find_main()
    trio.run(3, "service", "nginx", "upgrade")
    wait_until(lambda: find_main() != first, "the old master has ended")
    assert find_main() == trio.run(init_node(trio), "cat", "/run/nginx.pid").strip()
    trio.run(2, "systemctl", "reload", "nginx")


def test_a_sandbox_of_a_package_holds(trio: Cluster) -> None:
    wait_services(trio)
    (pid,) = pids(trio, "redis-server")
    here = init_node(trio)
    status = trio.run(here, "cat", f"/proc/{pid}/status")
    assert re.search(r"CapBnd:\s+0+\nCapAmb:\s+0+\n", status)
    assert "\nNoNewPrivs:\t1\n" in status
    assert "Read-only" in trio.try_run(here, "touch", f"/proc/{pid}/root/etc/x").err
    assert trio.run(here, "redis-cli", "save") == "OK\n"


LOGIN = """\
mkdir -p /root/.ssh; ssh-keygen -qN '' -t ed25519 -f /root/key
cat /root/key.pub >>/root/.ssh/authorized_keys
ssh -i /root/key -o StrictHostKeyChecking=no node2 'service ssh restart >/dev/null 2>&1
    sleep 1000 </dev/null >/dev/null 2>&1 & migrate 3 $! && where_pid $!; kill $!'
"""


def test_a_login_is_no_part_of_sshds_service(trio: Cluster) -> None:
    wait_services(trio, sshd=[1, 2, 3])
    assert trio.run(1, "sh", "-c", LOGIN).split() == ["3"]


def test_the_next_node_takes_services_over(trio: Cluster) -> None:
    first = init_node(trio)
    left = min({1, 2, 3} - {first})
    # A service's process on another node outlives the service's node.
    add_unit(trio, "afar", f"ExecStart=/usr/bin/onnode {left} /bin/sleep 1000001")
    afar = ("sh", "-c", "SSI_PROC=local pgrep -xf '/bin/sleep 1000001'")
    wait_until(lambda: trio.try_run(left, *afar).out, "the service runs afar")
    stray = trio.run(left, *afar)
    trio.run(first, "sync")
    trio.crash(first)
    wait_until(lambda: init_node(trio) == left, "there is another init node")
    wait_services(trio)
    wait_until(lambda: trio.try_run(left, *afar).out not in {"", stray}, "the service runs anew")
    assert stray.strip() not in trio.run(left, *afar).split()
    trio.boot(first)
    wait_services(trio, sshd=[1, 2, 3])
    # Root has never logged in.
    trio.run(left, "rm", "-f", "/root/job")
    wait_until(
        lambda: trio.try_run(left, "test", "-s", "/root/job").status == 0,
        "cron has run root's job",
        timeout=90,
    )


SHOW = """\
#!/bin/sh
said=${STATE_DIRECTORY:-/tmp}/$1
{ echo "args=$*"; echo "user=$(/bin/id -un)"; echo "umask=$(umask)"; /bin/env; } >"$said.new"
/bin/mv "$said.new" "$said.said"
exec /bin/sleep 1000002
"""

VARIABLES = """\
AS_USER=
AS_GROUP=root
RANDOM=a[$(touch /tmp/as-root)]
PATH=/opt/venv/bin
NAME=mine
WORDS=-x /et*
LONG="-a \\
-b"
SPACED = yes
TRAIL=word \r
ESCAPED="say \\"hi\\""
"""

# As version 0.1.0 generated the script, without the line that lets init generate it anew.
OLD_SCRIPT = """\
#!/bin/bash
NAME=old
KIND=simple
PIDFILE=/run/rc.old.pid
DIRECTORY=/
AS_USER=nobody
STOP_SIGNAL=TERM
environment() {
    export 'PORT=80 80'
    read_environment /srv/variables
}
before() {
    make_folder 755 /etc/old
    /bin/sh -c 'echo $PORT >/tmp/old.before'
}
run() {
    as_user /srv/show old "--port=${PORT}" $NAME $WORDS
}
. /usr/lib/ssi/unit-functions
"""


@pytest.fixture
def shows(trio: Cluster) -> Cluster:
    """The cluster with a program that tells what it got, and with an environment file."""
    trio.run(1, "sh", "-c", "cat >/srv/show; chmod 755 /srv/show", given=SHOW.encode())
    write = "cat >/srv/variables; chown nobody /srv/variables"
    trio.run(1, "sh", "-c", write, given=VARIABLES.encode())
    return trio


def read_shown(cluster: Cluster, name: str, top: str = "/tmp") -> dict[str, str]:
    path = f"{top}/{name}.said"
    wait_until(lambda: cluster.try_run(1, "test", "-e", path).status == 0, f"{name} runs")
    lines = cluster.run(1, "cat", path).split("\n")
    return {key: value for key, _, value in (line.partition("=") for line in lines)}


def test_a_dynamic_user_is_not_root(shows: Cluster) -> None:
    add_unit(
        shows,
        "dyn",
        "DynamicUser=yes",
        "UMask=0077",
        "StateDirectory=dyn",
        "ConfigurationDirectory=dyn",
        "ExecStart=/srv/show dyn",
    )
    shown = read_shown(shows, "dyn", "/var/lib/dyn")
    assert (shown["user"], shown["umask"]) == ("dyn", "0077")
    assert shown["STATE_DIRECTORY"] == "/var/lib/dyn"
    assert shows.run(1, "stat", "-c%U", "/var/lib/dyn", "/etc/dyn").split() == ["dyn", "root"]


def test_a_script_that_an_earlier_version_made_still_works(shows: Cluster) -> None:
    write = "cat >/etc/init.d/old; chmod 755 /etc/init.d/old; service old start"
    shows.run(1, "sh", "-c", write, given=OLD_SCRIPT.encode())
    wanted = {
        "user": "nobody",
        "args": "old --port=80 80 mine -x /et*",
        "PATH": "/opt/venv/bin",
        "AS_USER": "",
        "HOME": "/nonexistent",
        "PORT": "80 80",
        "LONG": "-a -b",
        "SPACED": "yes",
        "TRAIL": "word",
        "ESCAPED": 'say "hi"',
    }
    shown = read_shown(shows, "old")
    assert {key: shown.get(key) for key in wanted} == wanted
    assert shows.run(1, "cat", "/tmp/old.before") == "80 80\n"
    assert shows.run(1, "stat", "-c%U", "/etc/old") == "root\n"
    shows.run(1, "test", "!", "-e", "/tmp/as-root")
    assert "active (running)" in shows.run(2, "service", "old", "status")
    shows.run(2, "service", "old", "stop")
    assert shows.try_run(2, "service", "old", "status").status == 3


def test_an_edited_script_gets_its_units_dynamic_user(shows: Cluster) -> None:
    script = OLD_SCRIPT.replace("AS_USER=nobody\n", "")
    script = re.sub(r"\bold\b", "edited", script)
    write = "cat >/etc/init.d/edited; chmod 755 /etc/init.d/edited"
    shows.run(1, "sh", "-c", write, given=script.encode())
    unit = b"[Service]\nDynamicUser=yes\nExecStart=/bin/false\n"
    shows.run(1, "tee", "/etc/systemd/system/edited.service", given=unit)
    shows.run(1, "service", "edited", "start")
    assert read_shown(shows, "edited")["user"] == "edited"
    assert shows.run(1, "cat", "/etc/init.d/edited") == script


# The daemon has another name than its unit's command, and a session has the daemon's name.
HOST = """\
#!/bin/sh
setsid /srv/hosted 1000004 &
exec /srv/hosted 1000005
"""


def test_a_daemon_whose_sessions_outlive_it_runs_once(trio: Cluster) -> None:
    def find(argument: str) -> set[str]:
        return set(trio.try_run(1, "pgrep", "-xf", f"/srv/hosted {argument}").out.split())

    write = "cat >/srv/host; chmod 755 /srv/host; cp /bin/sleep /srv/hosted"
    trio.run(1, "sh", "-c", write, given=HOST.encode())
    add_unit(trio, "host", "KillMode=process", "ExecStart=/srv/host")
    wait_until(lambda: find("1000004") and find("1000005"), "the daemon has a session")
    sessions, daemon = find("1000004"), find("1000005")
    trio.run(2, "service", "host", "start")
    assert find("1000005") == daemon
    refused = trio.try_run(2, "migrate", "--check", *daemon)
    assert "is part of a service" in refused.out + refused.err
    trio.run(2, "service", "host", "stop")
    assert (find("1000004"), find("1000005")) == (sessions, set())
    assert trio.try_run(2, "service", "host", "status").status == 3
    trio.run(2, "service", "host", "start")
    wait_until(lambda: find("1000005"), "the session does not prevent a start")


PLAIN = """\
#!/bin/sh
### BEGIN INIT INFO
# Provides: plain
# Required-Start:
# Required-Stop:
# Default-Start: 2 3 4 5
# Default-Stop: 0 1 6
### END INIT INFO
set -- "--$1" --quiet --oknodo --pidfile /run/plain.pid
exec start-stop-daemon "$@" --background --make-pidfile --exec /srv/plaind -- 1000006
"""


def test_a_script_without_the_lsb_functions_runs_once(trio: Cluster) -> None:
    install = """
        cat >/etc/init.d/plain; chmod 755 /etc/init.d/plain; cp /bin/sleep /srv/plaind
        update-rc.d plain defaults && telinit q
    """
    trio.run(1, "sh", "-c", install, given=PLAIN.encode())
    wait_until(lambda: pids(trio, "plaind"), "init has started the service")
    first, init = pids(trio, "plaind"), init_node(trio)
    other = max(set(trio.status()) - {init})
    trio.run(other, "service", "plain", "start")
    trio.run(other, "invoke-rc.d", "plain", "start")
    assert pids(trio, "plaind") == first
    trio.run(other, "service", "plain", "stop")
    assert not pids(trio, "plaind")
    trio.run(init, "invoke-rc.d", "plain", "start")
    wait_until(lambda: running(trio, "plaind") == {"plaind": [init]}, "the service is back")


FORKS = """\
#!/bin/sh
(trap 'echo TERM >/tmp/forks.said; exit' TERM; touch /run/forks/ready; sleep 1000003 & wait) &
echo $! >/run/forks/pid
"""


@pytest.mark.slow
def test_a_users_forking_daemon_is_stopped_in_order(trio: Cluster) -> None:
    trio.run(1, "sh", "-c", "cat >/srv/forks; chmod 755 /srv/forks", given=FORKS.encode())
    add_unit(
        trio,
        "forks",
        "Type=forking",
        "User=nobody",
        "RuntimeDirectory=forks",
        "PIDFile=/run/forks/pid",
        "ExecStart=/srv/forks",
    )
    ready = ("test", "-e", "/run/forks/ready")
    wait_until(lambda: trio.try_run(init_node(trio), *ready).status == 0, "the daemon runs")
    trio.run(1, "service", "forks", "stop")
    assert trio.run(1, "cat", "/tmp/forks.said") == "TERM\n"
    assert trio.try_run(1, "pgrep", "-xf", "sleep 1000003").out == ""


def test_access_control_lists(trio: Cluster) -> None:
    trio.run(
        1, "sh", "-c", "echo text >/srv/file; chmod 600 /srv/file; setfacl -m u:mail:r /srv/file"
    )
    read = ("setpriv", "--reuid=mail", "--clear-groups", "cat", "/srv/file")
    assert trio.run(2, *read) == "text\n"


@pytest.mark.slow
def test_what_is_removed_ends(trio: Cluster) -> None:
    trio.run(2, "apt-get", "-qq", "--yes", "purge", "webhook", "nginx", "nginx-common")
    wait_services(trio, webhook=[], nginx=[])

# SPDX-License-Identifier: GPL-2.0-or-later
"""systemctl and journalctl, typed on one node, act on units that run on another."""

from __future__ import annotations

import json

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Result, answers, kill_daemon, run_in_ramdisk, started

SLEEP = "ExecStart=/bin/sleep infinity"
AS_NOBODY = ("setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")


@pytest.fixture(scope="module")
def own(ssi):
    """Never the pool's cluster: the short tests, too, leave their units."""
    with started(ssi, 3) as cluster:
        yield cluster


@pytest.fixture
def trio(own):
    own.reset(1, 2, 3)
    return own


def write_unit(cluster: Cluster, name: str, *lines: str) -> None:
    """Write a unit or a drop-in; the lines begin in the section of its kind."""
    section = name.partition(".d/")[0].rpartition(".")[2].capitalize()
    text = "\n".join((f"[{section}]", *lines, "[Install]", "WantedBy=multi-user.target", ""))
    script = 'mkdir -p "${0%/*}" && cat >"$0"'
    cluster.run(2, "sh", "-c", script, f"/etc/systemd/system/{name}", given=text.encode())


def control(cluster: Cluster, words: str, node: int = 2) -> Result:
    return cluster.try_run(node, "systemctl", *words.split())


def must(cluster: Cluster, words: str, node: int = 2) -> str:
    return cluster.run(node, "systemctl", *words.split()).strip()


def show(cluster: Cluster, name: str, key: str) -> str:
    return must(cluster, f"show -P {key} {name}", 3)


def read(cluster: Cluster, path: str) -> list[str]:
    return cluster.try_run(3, "cat", path).out.split()


def wait_logged(cluster: Cluster, name: str, text: str) -> None:
    wait_until(lambda: text in cluster.run(3, "journalctl", "-u", name), f"{name} logs {text!r}")


@pytest.mark.short
def test_a_service_is_controlled_from_any_node(trio: Cluster) -> None:
    write_unit(
        trio,
        "one.service",
        "ExecStartPre=/bin/echo hello from %n",
        SLEEP,
        "ExecReload=/bin/sh -c 'echo $MAINPID >/tmp/one.reloaded'",
        "IOWeight=50",
    )
    assert control(trio, "is-active one") == Result(3, "inactive\n", "")
    assert control(trio, "is-enabled one") == Result(1, "disabled\n", "")
    must(trio, "enable --now one")
    assert (must(trio, "is-active one", 3), must(trio, "is-enabled one", 3)) == (
        "active",
        "enabled",
    )
    first = show(trio, "one", "MainPID")
    assert trio.run(3, "where_pid", first).strip() == show(trio, "one", "Nodes") == "1"
    wait_logged(trio, "one", "node1 one: hello from one.service")
    status = must(trio, "status one", 3)
    for line in "active (running)", f"{first} /bin/sleep infinity", "Ignored: IOWeight=", "hello":
        assert line in status
    assert "one.service" in must(trio, "list-units --type=service --state=running")
    assert SLEEP in must(trio, "cat one")
    must(trio, "reload one")
    assert read(trio, "/tmp/one.reloaded") == [first]
    must(trio, "restart one", 3)
    second = show(trio, "one", "MainPID")
    assert trio.run(1, "pgrep", "-xf", "/bin/sleep infinity").split() == [second] != [first]
    must(trio, "disable --now one")
    assert trio.try_run(1, "pgrep", "-xf", "/bin/sleep infinity").out == ""
    assert control(trio, "status one").status == 3


def test_output_is_logged_without_a_syslog_daemon(trio: Cluster) -> None:
    lines = "ExecStart=/bin/echo while it is away", r"ExecStart=/bin/echo \x01control"
    write_unit(trio, "soon.service", "Type=oneshot", *lines)
    trio.node(1).wait_until("test", "-S", "/dev/log")
    trio.run(1, "mv", "/run/node/syslog", "/run/node/away")
    try:
        trio.run(1, "systemctl", "start", "soon")
        wait_logged(trio, "soon", "node1 soon: while it is away")
        wait_logged(trio, "soon", "node1 soon: ^Acontrol")
    finally:
        trio.run(1, "mv", "/run/node/away", "/run/node/syslog")


def test_the_log_is_rotated_without_a_syslog_daemon(trio: Cluster) -> None:
    # 1.4 MB are more than one file takes, and fewer than the rotation keeps.
    write_unit(trio, "wide.service", "Type=oneshot", "ExecStart=/usr/bin/seq -f wide-%%0900g 1500")
    trio.node(1).wait_until("test", "-S", "/dev/log")
    trio.run(1, "mv", "/run/node/syslog", "/run/node/away")
    try:
        trio.run(1, "systemctl", "start", "wide")
        trio.node(1).wait_until("grep", "-q", "wide-0*1500$", "/var/log/cluster/syslog")
    finally:
        trio.run(1, "mv", "/run/node/away", "/run/node/syslog")
    script = "cd /var/log/cluster; cat syslog.1 syslog.0 syslog | sed -n 's/.* wide-0*//p'"
    assert trio.run(1, "sh", "-c", script).split() == [str(n) for n in range(1, 1501)]
    assert int(trio.run(1, "stat", "-c", "%s", "/var/log/cluster/syslog")) < 1_100_000


def test_the_exit_statuses_are_systemds(trio: Cluster) -> None:
    wait_until(lambda: control(trio, "is-system-running").out != "starting\n", "the boot is over")
    write_unit(trio, "fails.service", "Type=oneshot", "ExecStart=/bin/sh -c 'exit 7'")
    write_unit(trio, "wrong.service", SLEEP, "ProtectHome=maybe")
    write_unit(trio, "closed.service", SLEEP, "IPAddressDeny=any")
    for words, status, said in (
        ("start missing", 5, "not found"),
        ("stop missing", 5, "not loaded"),
        ("status missing", 4, "could not be found"),
        ("is-active missing", 4, ""),
        ("start fails", 1, "status=7"),
        ("is-failed fails", 0, ""),
        ("reload fails", 3, "reload"),
        ("start wrong", 1, "ProtectHome=maybe"),
        ("start closed", 1, "ignoring it would give the unit more rights"),
        ("restart systemd-logind", 1, "does not run in a cluster"),
        ("isolate x", 1, "verb"),
        ("reset-failed", 0, ""),
        ("is-failed fails", 1, ""),
        ("is-system-running", 0, ""),
        ("mask missing", 0, ""),
        ("start missing", 1, "masked"),
    ):
        done = control(trio, words)
        assert (done.status, said in done.err) == (status, True), (words, done)
    assert "Access denied" in trio.try_run(2, *AS_NOBODY, "systemctl", "stop", "ssh").err
    assert trio.run(2, *AS_NOBODY, "systemctl", "is-active", "sshd") == "active\n"


NOTIFIES = "ExecStart=/bin/sh -c 'sleep 1; echo %N >>/tmp/order; systemd-notify --ready; sleep 999'"


def test_units_start_and_stop_in_order_on_their_nodes(trio: Cluster) -> None:
    noted = "ExecStop=/bin/sh -c 'echo end-%N >>/tmp/order'"
    write_unit(trio, "base.service", "Type=notify", "NotifyAccess=all", NOTIFIES, noted)
    write_unit(
        trio,
        "top@.service",
        "Type=oneshot",
        "RemainAfterExit=yes",
        noted,
        "ExecStart=/bin/sh -c 'echo %i-$WORD-%H >>/tmp/order'",
        "[Unit]",
        "Requires=base.service",
        "After=base.service",
    )
    write_unit(trio, "top@.service.d/word.conf", "Environment=WORD=added")
    trio.run(1, "sh", "-c", "echo 'tp:2345:service@3:top' >>/etc/inittab.ssi; telinit q")
    must(trio, "start top@x")
    must(trio, "stop base")
    assert read(trio, "/tmp/order") == ["base", "x-added-node3", "end-top@x", "end-base"]
    write_unit(trio, "base.service", "ExecStartPre=/bin/false", SLEEP)
    assert "base.service, which the unit needs, has failed" in control(trio, "start top@y").err
    must(trio, "reset-failed base")


@pytest.mark.short
def test_a_service_restarts_and_outlives_ssid(trio: Cluster) -> None:
    write_unit(
        trio,
        "forks.service",
        "Type=forking",
        "User=nobody",
        "RuntimeDirectory=forks",
        "PIDFile=/run/forks/pid",
        "Restart=on-failure",
        "LimitNOFILE=777",
        "ExecStart=/bin/sh -c 'sleep 1000007 & sleep 1000008 & echo $! >/run/forks/pid'",
    )
    must(trio, "start forks")
    first = show(trio, "forks", "MainPID")
    assert trio.run(1, "prlimit", "-p", first, "-n", "--noheadings", "-oSOFT").strip() == "777"
    kill_daemon(trio, 1)
    wait_until(lambda: answers(trio, 1), "ssid is back")
    assert show(trio, "forks", "MainPID") == first
    must(trio, "kill --kill-whom=main -s KILL forks")
    wait_until(lambda: show(trio, "forks", "MainPID") not in {"0", first}, "the service is back")
    assert show(trio, "forks", "NRestarts") == "1"
    assert len(trio.run(1, "pgrep", "-xf", "sleep 1000007").split()) == 1
    wait_logged(trio, "forks", "signal=KILL")
    must(trio, "stop forks")
    assert trio.try_run(1, "pgrep", "-f", "^sleep 100000[78]").out == ""
    trio.run(1, "test", "!", "-e", "/run/forks")


HANDS_OVER = """\
#!/usr/bin/python3
import os, socket
heir = os.spawnlp(os.P_NOWAIT, "sleep", "sleep", "1000009")
line = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
line.sendto(b"MAINPID=%d\\nREADY=1" % heir, os.environ["NOTIFY_SOCKET"])
os._exit(0)
"""


def test_a_service_names_its_successor_and_exits(trio: Cluster) -> None:
    trio.write_program("/usr/local/bin/hands-over", HANDS_OVER)
    write_unit(trio, "heir.service", "Type=notify", "ExecStart=hands-over")
    must(trio, "start heir")
    main = show(trio, "heir", "MainPID")
    wait_until(
        lambda: main in trio.try_run(1, "pgrep", "-xf", "sleep 1000009").out, "the heir runs"
    )
    trio.run(2, "kill", "-KILL", main)
    wait_until(lambda: control(trio, "is-failed heir").status == 0, "the heir's end counts")
    must(trio, "reset-failed heir")


NOTES_SIGNALS = """\
#!/usr/bin/python3
import os, signal, socket, time
def note(number, _):
    node = open("/etc/hostname").read().strip()
    print(signal.Signals(number).name, node, file=open("/tmp/signals", "a"))
    if number == signal.SIGUSR2 and (heir := os.fork()):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as line:
            line.sendto(b"MAINPID=%d" % heir, os.environ.get("NOTIFY_SOCKET", "/run/ssi/notify"))
        os._exit(0)
for number in signal.SIGHUP, signal.SIGUSR2:
    signal.signal(number, note)
if "NOTIFY_SOCKET" not in os.environ and os.fork():
    os._exit(0)
print("serves", flush=True)
while True:
    time.sleep(1000)
"""


@pytest.mark.parametrize("setting", ["NotifyAccess=main", "Type=forking"])
def test_a_service_moves_and_replaces_its_main_process_there(trio: Cluster, setting: str) -> None:
    name = setting.partition("=")[2]
    trio.write_program(f"/usr/local/bin/{name}", NOTES_SIGNALS)
    write_unit(trio, f"{name}.service", f"ExecStart={name}", setting)
    trio.run(2, "rm", "-f", "/tmp/signals")
    must(trio, f"start {name}")
    wait_logged(trio, name, "serves")
    first = show(trio, name, "MainPID")
    trio.run(3, "migrate", "2", first)
    assert f"node2: {first} /usr/bin/python3" in must(trio, f"status {name}")
    must(trio, f"kill -s HUP {name}")
    wait_until(lambda: read(trio, "/tmp/signals"), "the process has the signal")
    must(trio, f"kill --kill-whom=main -s USR2 {name}")
    wait_until(lambda: show(trio, name, "MainPID") != first, "the main process has ended")
    heir = show(trio, name, "MainPID")
    assert trio.run(3, "where_pid", heir).strip() == "2"
    must(trio, f"kill --kill-whom=main -s HUP {name}")
    wait_until(lambda: len(read(trio, "/tmp/signals")) > 4, "the heir has the signal")
    assert read(trio, "/tmp/signals") == ["SIGHUP", "node2", "SIGUSR2", "node2", "SIGHUP", "node2"]
    must(trio, f"stop {name}")
    assert trio.try_run(3, "pgrep", "-f", f"bin/{name}").out == ""
    assert show(trio, name, "Result") == "success"


def test_an_early_unit_runs_on_each_node(trio: Cluster) -> None:
    write_unit(
        trio,
        "early.service",
        "Type=oneshot",
        "RemainAfterExit=yes",
        "ExecStart=touch /run/early",
        "[Install]",
        "WantedBy=sysinit.target",
    )
    must(trio, "enable --now early")
    assert len(trio.run(2, "sh", "-c", "ls /cluster/node*/run/early").split()) == 3
    must(trio, "disable --now early")


EDITOR = """\
#!/bin/sh
printf '[Service]\\nEnvironment=WORD=new\\n' >"$1"
"""


def test_a_drop_in_by_edit_counts_and_the_journal_has_filters(trio: Cluster) -> None:
    def journal(*words: str) -> list[str]:
        return trio.run(3, "journalctl", "-qu", "talks", "-o", "cat", *words).splitlines()

    write_unit(trio, "talks.service", "ExecStartPre=/bin/echo says ${WORD}", SLEEP)
    must(trio, "try-restart talks")
    assert control(trio, "is-active talks").status == 3
    must(trio, "start talks")
    trio.write_program("/tmp/editor", EDITOR)
    trio.run(2, "env", "SYSTEMD_EDITOR=/tmp/editor", "systemctl", "edit", "talks")
    assert control(trio, "edit absent").status == 1
    following = trio.start(3, "timeout", "60", "journalctl", "-fu", "talks")
    must(trio, "try-restart talks")
    assert any(b"says new" in line for line in following.stdout)
    following.kill()
    must(trio, "kill -s KILL talks")
    wait_until(lambda: journal("-p", "err"), "the failure is logged")
    assert "says new" in {*journal("-b", "--since", "5 min ago")} - {*journal("-p", "err")}
    assert journal("--until", "yesterday") == []
    must(trio, "reset-failed talks")
    must(trio, "revert talks")
    assert "WORD=new" not in must(trio, "cat talks")


def test_a_root_of_a_version_without_units_keeps_its_sshd(trio: Cluster) -> None:
    link = "/etc/systemd/system/multi-user.target.wants/ssh.service"
    trio.run(2, "sh", "-ec", f"rm {link}; /usr/lib/ssi/adapt-root")
    trio.run(2, "test", "!", "-e", link)
    undo = "rm /usr/bin/systemctl; dpkg-divert --local --rename --remove /usr/bin/systemctl"
    trio.run(2, "sh", "-ec", f"{undo}; /usr/lib/ssi/adapt-root")
    trio.run(2, "test", "-e", link)


def test_a_persistent_timer_makes_up_for_a_missed_time(trio: Cluster) -> None:
    write_unit(trio, "missed.service", "Type=oneshot", "ExecStart=touch /tmp/missed")
    write_unit(trio, "missed.timer", "OnCalendar=yearly", "Persistent=yes")
    stamp = "mkdir -p ${0%/*}; touch -d '2 years ago' $0"
    trio.run(2, "sh", "-c", stamp, "/var/lib/systemd/timers/stamp-missed.timer")
    must(trio, "start missed.timer")
    wait_until(lambda: not trio.try_run(3, "ls", "/tmp/missed").status, "the timer elapses")
    must(trio, "stop missed.timer")


def test_a_timers_elapse_outlives_ssid(trio):
    write_unit(trio, "owed.service", "Type=oneshot", "ExecStart=sh -c 'echo ran >>/tmp/owed'")
    write_unit(trio, "owed.timer", "OnActiveSec=1")
    run_in_ramdisk(trio, 1, "echo timer-elapsed >/run/ssi/public/fault")
    must(trio, "start owed.timer")
    wait_until(lambda: read(trio, "/tmp/owed"), "the service runs")
    must(trio, "stop owed.timer")
    assert read(trio, "/tmp/owed") == ["ran"]
    assert trio.try_run(1, "test", "-e", "/run/ssi/fault").status == 1


NAMES_ITS_HEIR = """\
#!/usr/bin/python3
import os, socket, subprocess, time
words = "onnode", "3", "sh", "-c", "sleep infinity >/dev/null & echo $!"
text = b"READY=1\\nMAINPID=" + subprocess.check_output(words)
socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM).sendto(text, os.environ["NOTIFY_SOCKET"])
time.sleep(1000)
"""


@pytest.mark.parametrize("fault", ["", "unit-notice"])
def test_a_notice_names_a_process_of_another_node(trio, fault):
    trio.write_program("/root/heir", NAMES_ITS_HEIR)
    write_unit(trio, "heir.service", "Type=notify", "ExecStart=/root/heir")
    run_in_ramdisk(trio, 1, f"echo {fault} >/run/ssi/public/fault")
    must(trio, "restart heir")
    assert trio.run(2, "where_pid", show(trio, "heir", "MainPID")) == "3\n"
    assert not trio.try_run(1, "cat", "/run/ssi/fault").out.strip()
    must(trio, "stop heir")


TRIES = """\
#!/usr/bin/python3
import json, mmap, os, socket
def tries(work):
    try:
        work()
    except OSError as error:
        return error.strerror
    return "done"
json.dump({
    "etc": tries(lambda: open("/etc/boxed", "w")), "home": tries(lambda: os.listdir("/home")),
    "tmp": os.listdir("/tmp"), "disk": os.path.exists("/dev/ubda") or os.path.exists("/dev/vda"),
    "inet6": tries(lambda: socket.socket(socket.AF_INET6)),
    "low port": tries(lambda: socket.socket().bind(("127.0.0.1", 81))),
    "code": tries(lambda: mmap.mmap(-1, 4096, prot=7)), "sync": tries(lambda: os.fsync(0)),
    "program": tries(lambda: os.execv("/var/lib/boxed/true", ["true"])),
    "way out": os.path.exists("/run/ssi/ssid.sock"), "others": os.path.exists("/proc/1"),
}, open("/var/lib/boxed/found", "w"))
"""


def test_a_sandbox_drops_rights(trio: Cluster) -> None:
    trio.write_program("/usr/local/bin/tries", TRIES)
    write_unit(
        trio,
        "boxed.service",
        "Type=oneshot",
        "DynamicUser=yes",
        "StateDirectory=boxed",
        "ProtectHome=yes",
        "PrivateDevices=yes",
        "RestrictAddressFamilies=AF_UNIX AF_INET",
        "AmbientCapabilities=CAP_NET_BIND_SERVICE",
        "MemoryDenyWriteExecute=yes",
        "SystemCallFilter=@system-service",
        "SystemCallFilter=~@sync",
        "ProtectProc=invisible",
        "SystemCallErrorNumber=EXDEV",
        "NoExecPaths=/",
        "ExecPaths=/usr",
        "ExecStartPre=+/bin/cp /bin/true /var/lib/boxed",
        "ExecStart=tries",
    )
    must(trio, "start boxed")
    assert json.loads(trio.run(2, "cat", "/var/lib/boxed/found")) == {
        "etc": "Read-only file system",
        "home": "Permission denied",
        "tmp": [],
        "disk": False,
        "inet6": "Address family not supported by protocol",
        "low port": "done",
        "code": "Operation not permitted",
        "sync": "Invalid cross-device link",
        "program": "Permission denied",
        "way out": False,
        "others": False,
    }


ANSWERS = """\
#!/usr/bin/python3
import os, socket
assert os.environ["LISTEN_PID"] == str(os.getpid())
socket.socket(fileno=3).accept()[0].send(os.environ["LISTEN_FDNAMES"].encode())
"""


def test_a_client_of_a_socket_starts_its_service(trio: Cluster) -> None:
    trio.write_program("/usr/local/bin/answers", ANSWERS)
    write_unit(trio, "all.socket", "ListenStream=/run/all/socket")
    write_unit(trio, "all.service", "ExecStart=answers")
    write_unit(trio, "each.socket", "ListenStream=7007", "Accept=yes")
    write_unit(trio, "each@.service", "ExecStart=/bin/head -n1", "StandardInput=socket")
    must(trio, "start all.socket each.socket")
    kill_daemon(trio, 1)
    wait_until(lambda: answers(trio, 1), "ssid is back")
    for _ in range(2):
        assert trio.run(1, "nc", "-dU", "/run/all/socket") == "all.socket"
        assert trio.run(3, "nc", "node1", "7007", given=b"echo\n") == "echo\n"
    must(trio, "stop all.socket each.socket")
    assert trio.try_run(3, "nc", "-z", "node1", "7007").status == 1


@pytest.mark.short
def test_the_next_node_goes_on_with_orders_and_timers(trio: Cluster) -> None:
    for name in "started", "stopped":
        write_unit(trio, f"{name}.service", SLEEP)
    for name in "once", "tick":
        noting = "ExecStart=/bin/sh -c 'echo node${SSI_NODE} >>/tmp/%N; sync /tmp/%N'"
        write_unit(trio, f"{name}.service", "Type=oneshot", noting)
    write_unit(trio, "tick.timer", "OnCalendar=*:*:0/2")
    trio.run(2, "sh", "-c", "systemctl enable stopped && telinit q")
    must(trio, "start started once tick.timer")
    must(trio, "stop stopped")
    wait_until(lambda: len(read(trio, "/tmp/tick")) > 1, "the timer elapses twice")
    assert set(read(trio, "/tmp/tick")) == {"node1"}
    assert "tick.timer tick.service" in must(trio, "list-timers")
    trio.run(2, "sync")
    trio.crash(1)
    wait_until(lambda: "node2" in read(trio, "/tmp/tick"), "the timer elapses on the next node")
    wait_until(lambda: control(trio, "is-active started").status == 0, "the service is back")
    assert (show(trio, "started", "Nodes"), show(trio, "stopped", "Nodes")) == ("2", "")
    assert read(trio, "/tmp/once") == ["node1"]


def test_a_service_that_has_moved_comes_back_once(trio: Cluster) -> None:
    def find() -> list[str]:
        return trio.try_run(heir, "pgrep", "-xf", "/bin/sleep 1000010").out.split()

    write_unit(trio, "roams.service", "ExecStart=/bin/sleep 1000010")
    must(trio, "start roams")
    trio.run(2, "sync")
    home = int(show(trio, "roams", "Nodes"))
    (heir,) = {1, 2} - {home}
    for crashed, starts_on in (3, home), (home, heir):
        (pid,) = find()
        trio.run(heir, "migrate", "3", pid)
        trio.crash(crashed)
        wait_until(lambda pid=pid: set(find()) - {pid}, "the service is back")
        assert [trio.run(heir, "where_pid", one) for one in find()] == [f"{starts_on}\n"]
        trio.reset(1, 2, 3)


def test_the_journal_has_all_bytes_of_a_long_line(trio: Cluster) -> None:
    lines = "ExecStart=seq -s, 1000 1999", r"ExecStart=printf 'a\tb\n'"
    write_unit(trio, "long.service", "Type=oneshot", *lines)
    must(trio, "start long")
    wait_logged(trio, "lon*", "a\tb")
    said = trio.run(3, "journalctl", "-t", "long", "-ocat", "-b", "0", "--since", "-1h")
    assert said.replace("\n", "") == ",".join(map(str, range(1000, 2000))) + "a\tb"


def test_timers_go_on_after_a_failover_as_if_there_were_none(trio: Cluster) -> None:
    for name in "often", "once":
        write_unit(
            trio,
            f"{name}.service",
            "ExecStart=sh -c 'echo node${SSI_NODE} >>/srv/%N; sync /srv/%N'",
        )
    write_unit(trio, "often.timer", "OnBootSec=1", "OnUnitActiveSec=3")
    write_unit(trio, "once.timer", "OnActiveSec=100ms")
    must(trio, "start often.timer once.timer")
    wait_until(lambda: read(trio, "/srv/once"), "the timer elapses")
    must(trio, "start once.timer")  # changes nothing, as the timer is active
    count = len(read(trio, "/srv/often"))
    wait_until(lambda: len(read(trio, "/srv/often")) > count + 1, "the timer repeats")
    [first] = read(trio, "/srv/once")
    node = int(first.removeprefix("node"))
    trio.crash(node)
    trio.boot(node)
    wait_until(lambda: first not in read(trio, "/srv/often")[-2:], "the next node repeats it")
    assert read(trio, "/srv/once") == [first]
    must(trio, "stop often.timer once.timer")

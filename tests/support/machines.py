# SPDX-License-Identifier: GPL-2.0-or-later
"""Machines in QEMU without KVM: each has a disk, two network cards, a watchdog and a BMC."""

from __future__ import annotations

import contextlib
import itertools
import re
import select
import shlex
import signal
import socket
import subprocess
import sys
import threading
import time

from ssi.host.disk import copy_disk, make_blank
from ssi.host.paths import TOP
from ssi.testing import wait_until
from support.clusters import Result
from support.journal import check_records, start_writers, wait_for_records

SO_SNDBUFFORCE = 32
BOOT_S = 400
INSTALL_S = 900
PATIENT = "--token 8000 --watchdog 35"
"""Emulated machines share few CPUs."""
BMCS = {"ipmi": (socket.SOCK_DGRAM, "/3"), "redfish": (socket.SOCK_STREAM, "/redfish/v1/Systems/1")}


def find_port(kind):
    with socket.socket(type=kind) as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class Hub(threading.Thread):
    """The interconnect."""

    def __init__(self):
        super().__init__(daemon=True)
        self.wires = {number: socket.socketpair(type=socket.SOCK_DGRAM) for number in (1, 2, 3)}
        for ours, _ in self.wires.values():
            ours.setsockopt(socket.SOL_SOCKET, SO_SNDBUFFORCE, 4 << 20)
        self.cut = set()
        self.heard = None
        """A list collects the frames."""
        self._ends = False
        self.start()

    def run(self):
        numbers = {ours: number for number, (ours, _) in self.wires.items()}
        while not self._ends:
            for wire in select.select(numbers, [], [], 0.5)[0]:
                frame = wire.recv(1 << 16)
                if (heard := self.heard) is not None:
                    heard.append(frame)
                for other, number in numbers.items():
                    is_meant = other is not wire and (frame[0] & 1 or frame[5] == number)
                    if is_meant and not self.cut & {number, numbers[wire]}:
                        with contextlib.suppress(BlockingIOError):
                            other.send(frame, socket.MSG_DONTWAIT)

    def close(self):
        self._ends = True
        self.join()
        for pair in self.wires.values():
            for end in pair:
                end.close()


class Machine:
    """eth0 is the users' side, eth1 the interconnect; vdb is for the cluster's root."""

    def __init__(self, directory, number, hub, key, disks, bmc):
        self.number = number
        self.hub = hub
        self.disks = disks
        self.hardware = ["-device", "i6300esb"]
        self.outside = "user,id=outside,ipv6=off"
        self.console = directory / f"{number}.console"
        self.config = directory / f"{number}.ssh"
        self._stem = directory / str(number)
        self._qemu = None
        transport, path = BMCS[bmc]
        self._ssh_port, bmc_port = find_port(socket.SOCK_STREAM), find_port(transport)
        self.bmc_url = f"{bmc}://admin@10.0.2.2:{bmc_port}{path}"
        program = [sys.executable, "-P", "-Wignore", TOP / "tests/programs/bmc.py"]
        self.bmc = subprocess.Popen([*program, bmc, str(bmc_port), f"{self._stem}.monitor"])
        self.config.write_text(
            f"HostName 127.0.0.1\nPort {self._ssh_port}\nUser root\nIdentityFile {key}\n"
            "StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n"
            "KexAlgorithms curve25519-sha256\nConnectTimeout 20\nBatchMode yes\n"
            f"ControlMaster auto\nControlPersist yes\nControlPath {self._stem}.shared\n"
        )

    @property
    def is_on(self):
        return self._qemu is not None and self._qemu.poll() is None

    def switch_on(self, *options):
        wire, mac = self.hub.wires[self.number][1].fileno(), f"52:54:00:00:0{{}}:0{self.number}"
        argv = [
            "qemu-system-x86_64",
            "-nodefaults",
            "-display",
            "none",
            "-accel",
            # With a thread for each CPU, a guest that patches its code may run a stale int3.
            "tcg,thread=single",
            "-smp",
            "2",
            "-cpu",
            "qemu64",
            "-m",
            "1024",
            "-serial",
            f"file:{self.console}",
            "-serial",
            f"unix:{self._stem}.shell,server=on,wait=off",
            "-monitor",
            f"unix:{self._stem}.monitor,server=on,wait=off",
            "-netdev",
            f"{self.outside},hostfwd=tcp:127.0.0.1:{self._ssh_port}-:22",
            "-netdev",
            f"dgram,id=inside,local.type=fd,local.str={wire}",
            "-device",
            f"virtio-net-pci,netdev=outside,mac={mac.format(0)},romfile=",
            "-device",
            f"virtio-net-pci,netdev=inside,id=card,mac={mac.format(1)}",
            "-device",
            "virtio-rng-pci",
            *self.hardware,
            *options,
        ]
        for disk in self.disks:
            argv += ["-drive", f"file={disk},format=raw,if=virtio,file.locking=off"]
        self.console.write_text("")
        self._qemu = subprocess.Popen(argv, stdin=subprocess.DEVNULL, pass_fds=[wire])

    def pull_plug(self):
        if self._qemu:
            self._qemu.kill()
            self._qemu.wait()
        for name in "monitor", "shared":
            self._stem.with_suffix(f".{name}").unlink(missing_ok=True)

    def stand_still(self, seconds):
        """Run no instruction for a while; the machine's clocks and its watchdog go on."""
        self._qemu.send_signal(signal.SIGSTOP)
        try:
            time.sleep(seconds)
        finally:
            self._qemu.send_signal(signal.SIGCONT)

    def freeze(self):
        """Stop the CPUs and the watchdog for good; the power stays on."""
        with socket.socket(socket.AF_UNIX) as monitor, monitor.makefile("rb") as answers:
            monitor.connect(f"{self._stem}.monitor")
            monitor.sendall(b"stop\ninfo status\n")
            assert any(b"paused" in line for line in answers)

    def wait_off(self):
        self._qemu.wait(BOOT_S)

    def wait_said(self, text):
        """Each output renews the deadline: on a slow host, a boot over the network exceeds it."""
        said = ""

        def has_said_more():
            nonlocal said
            before, said = said, self.console.read_text(errors="replace")
            assert self.is_on and "cannot be a node" not in said, said[-3000:]  # noqa: PT018
            return said != before

        while text not in said:
            wait_until(has_said_more, f"{self.console} has {text!r}", timeout=BOOT_S)

    def wait_login(self, name=None):
        """Wait for the node, or for the system of this name."""
        self.wait_said(f"{name or f'node{self.number}'} login:")
        wait_until(lambda: self.try_run("true").status == 0, "sshd answers", timeout=BOOT_S)

    def start(self, script, **options):
        argv = ["ssh", "-nF", self.config, "machine", script]
        return subprocess.Popen(argv, stdout=subprocess.PIPE, text=True, **options)

    def try_run(self, script, timeout_s=BOOT_S):
        argv = ["ssh", "-nF", self.config, "machine", script]
        done = subprocess.run(argv, capture_output=True, text=True, timeout=timeout_s, check=False)
        return Result(done.returncode, done.stdout, done.stderr)

    def run(self, script, timeout_s=BOOT_S):
        done = self.try_run(script, timeout_s)
        assert done.status == 0, (script, done)
        return done.out

    def install(self, command):
        """Run `ssi create` or `ssi addnode`, and boot the node."""
        said = self.run(f"SSI_BMC_PASSWORD=secret {command}", INSTALL_S)
        self.pull_plug()
        boot(self)
        return said

    def close(self):
        self.pull_plug()
        self.bmc.kill()
        self.bmc.wait()


@contextlib.contextmanager
def rack(directory, debian, key, *, shared=True, bmc="ipmi", root_mib=1050):
    """Yield two machines with Debian, and one without a system."""
    with contextlib.ExitStack() as stack:
        hub, machines = stack.enter_context(contextlib.closing(Hub())), []
        for number in 1, 2, 3:
            disks = [directory / f"{number}.img", directory / f"root{0 if shared else number}.img"]
            if number < 3:
                copy_disk(debian, disks[0])
            else:
                del disks[0]
            make_blank(disks[-1], root_mib << 20)
            for disk in disks:
                stack.callback(disk.unlink, missing_ok=True)
            machine = Machine(directory, number, hub, key, disks, bmc)
            machines.append(stack.enter_context(contextlib.closing(machine)))
        yield machines


@contextlib.contextmanager
def invited(node):
    """Yield the code of an invitation that must be accepted."""
    with node.start("ssi-addnode") as inviter:
        try:
            inviter.stdout.readline()
            yield re.search(r"--join (\S+)", inviter.stdout.readline())[1]
            assert inviter.wait(60) == 0
        finally:
            inviter.kill()


def make_cluster(first, second, create, join):
    """Install both machines, with these options."""
    for machine in first, second:
        machine.switch_on()
    first.wait_login("debian")
    first.install(f"ssi-create --interconnect eth1 {create}")
    second.wait_login("debian")
    with invited(first) as code:
        second.install(f"ssi-addnode --join {code} --interconnect eth1 {join}")


def boot(*machines):
    """Switch on those machines that are off, and wait for their nodes."""
    off = [machine for machine in machines if not machine.is_on]
    for machine in off:
        machine.switch_on()
    for machine in off:
        machine.wait_login()


class Nodes:
    """Machines in the place of a cluster, for support.journal."""

    def __init__(self, machines):
        self._machines = machines

    def start_python(self, node, script, *args):
        command = shlex.join(["python3", "-c", script, *args])
        return self._machines[node - 1].start(command, stderr=subprocess.DEVNULL)

    def run(self, node, *argv):
        return self._machines[node - 1].run(shlex.join(argv))


def survive(machines, survivor, fault):
    """Have two nodes write across a fault; return the survivor's longest pause in seconds."""
    nodes = Nodes(machines)
    survivor.run("rm -f /root/journal")
    writers = start_writers(nodes, (1, 2))
    records = writers[survivor.number].records
    try:
        wait_for_records(writers, each=10)
        fault()
        survivor.run(f'until [ "$(cluster)" = {survivor.number} ]; do sleep 1; done')
        count = len(records)
        wait_until(lambda: len(records) > count + 10, "the survivor writes")
        survivor.run("pkill -f '^python3 -c'")
        assert not check_records(nodes, writers, reader=survivor.number)
    finally:
        for writer in writers.values():
            writer.end()
            writer.process.stdout.close()
    return max(after - before for (before, _), (after, _) in itertools.pairwise(records))


def wait_whole(node):
    wait_until(lambda: "whole" in node.run("cluster disks"), "both halves", timeout=INSTALL_S)


def make_mirror(first, second, options=""):
    """Install both machines with the root on their own disks."""
    create, join = (f"--mirror /dev/vdb --bmc {one.bmc_url}" for one in (first, second))
    # The emulation carries only a thousand packets a second.
    make_cluster(first, second, f"{create} --mtu 32000 {options}", join)
    first.run("echo 100000 >/proc/sys/dev/raid/speed_limit_min")
    wait_whole(first)

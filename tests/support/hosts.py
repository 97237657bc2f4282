# SPDX-License-Identifier: GPL-2.0-or-later
"""Far hosts: namespaces with a real sshd and a home directory each, behind a cable with faults.

A host sees neither ssi nor its images. Its address is link-local, so no packet can go elsewhere.
"""

import contextlib
import fcntl
import os
import re
import shutil
import signal
import struct
import subprocess
import tempfile
from pathlib import Path

import pytest

from ssi.host.build.native import compile_program
from ssi.testing import wait_until
from support.tree import find_tool

DELAY_US, LOSS_PPM = 200, 200
PORT = 2222
_TUNSETIFF, _TUN_WITHOUT_HEADER = 0x400454CA, 0x1001

BOOT = """\
own=$1 home=$2 top=$3
shift 3
cd "$own"
mount -t tmpfs none "$top"
mount -t tmpfs none /tmp
mkdir -p "$home"
mount --no-canonicalize --bind . "$home"
cd "$home"
echo
exec "$@"
"""
SSHD = (
    "-De",
    "-f/dev/null",
    f"-p{PORT}",
    "-oLogLevel=ERROR",
    "-oPidFile=none",
    "-oStrictModes=no",
    "-oAuthenticationMethods=publickey",
    "-oAuthorizedKeysFile=.ssh/key.pub",
)
CONFIG = f"""\
Host *
    Port {PORT}
    IdentityFile ~/.ssh/key
    HostKeyAlias far
"""


def _make_tun(name):
    fd = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(fd, _TUNSETIFF, struct.pack("16sH22x", name.encode(), _TUN_WITHOUT_HEADER))
    return fd


def _set_up(device, address):
    return f"ip link set {device} up mtu 9000; ip address add {address}/64 dev {device} nodad"


def _unpack_sshd(directory):
    """Return the command of Debian's sshd. An installed sshd would listen on all addresses."""
    apt = "apt-get", "-oAPT::Sandbox::User=root", "-oAcquire::Retries=3"
    asking = [*apt, "-s", "install", "--no-install-recommends", "openssh-server"]
    libraries = re.findall(r"(?m)^Inst (lib\S+) \(", subprocess.check_output(asking, text=True))
    subprocess.run(
        [*apt, "-qq", "download", "openssh-server", *libraries], cwd=directory, check=True
    )
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg-deb", "-x", package, directory], check=True)
    helpers = directory.glob("usr/lib/openssh/sshd-*")
    return [
        "env",
        f"LD_LIBRARY_PATH={directory}/usr/lib/x86_64-linux-gnu",
        directory / "usr/sbin/sshd",
        *SSHD,
        *(f"-o{path.name.replace('-', '')}path={path}" for path in helpers),
    ]


class Host:
    def __init__(self, person, name, directory, sshd):
        self.name, self.home = name, directory / name
        self.device = f"s{os.getpid()}{name}"
        self._person, self._directory, self._sshd = person, directory, sshd
        self._stack = contextlib.ExitStack()
        self._init = self._cable = None

    def _start(self, *argv, **options):
        argv = ["setpriv", "--pdeathsig=KILL", *map(str, argv)]
        process = self._stack.enter_context(subprocess.Popen(argv, **options))
        self._stack.callback(process.kill)
        return process

    def boot(self):
        """Switch the host on, after a power failure if it runs."""
        self.close()
        person = self._person
        parent = self._start(
            "unshare",
            "--net",
            "--pid",
            "--mount-proc",
            "--kill-child",
            "sh",
            "-ec",
            BOOT,
            "sh",
            self.home,
            person.home,
            person.top,
            *person.prefix[:-1],
            "--pdeathsig=KILL",
            *self._sshd,
            f"-h{person.home}/.ssh/key",
            stdout=subprocess.PIPE,
        )
        assert parent.stdout.readline()
        self._init = int(Path(f"/proc/{parent.pid}/task/{parent.pid}/children").read_text())
        far = f"{self.device}f"
        ends = _make_tun(self.device), _make_tun(far)
        self._cable = self._start(
            self._directory / "cable", *ends, DELAY_US, LOSS_PPM, pass_fds=ends
        )
        for end in ends:
            os.close(end)
        script = f"{_set_up(self.device, 'fe80::1')}; ip link set {far} netns {self._init}"
        subprocess.run(["sh", "-ec", script], check=True)
        self.run(_set_up(far, "fe80::2"))
        wait_until(lambda: self.run("ss -Hlt6"), "sshd listens")

    def run(self, script):
        """Run a script as the host's root."""
        argv = ["nsenter", "-n", "-p", "-m", f"-t{self._init}", "sh", "-ec", script]
        return subprocess.run(argv, check=True, text=True, stdout=subprocess.PIPE).stdout

    def list_processes(self):
        """Return the names of the user's living processes by their PIDs there, without sshd."""
        rows = map(str.split, self.run(f"ps -u {self._person.uid} -o pid=,s=,comm=").splitlines())
        return {
            int(r[0]): r[2].partition("-")[0]
            for r in rows
            if r[1] != "Z" and not r[2].startswith("sshd")
        }

    def send(self, name, *pids):
        """Send a signal to processes of the host, or to its groups by negative numbers."""
        self.run(f"kill -s {name} -- {' '.join(map(str, pids))} || :")

    def cut(self):
        self._cable.send_signal(signal.SIGSTOP)

    def mend(self):
        """Let the packets pass, also those that were sent during the cut."""
        self._cable.send_signal(signal.SIGCONT)

    def kill(self):
        """Cut the power: no connection is closed."""
        self.cut()
        os.kill(self._init, signal.SIGKILL)

    def close(self):
        self._stack.close()


@contextlib.contextmanager
def remote_hosts(person, count):
    """Yield hosts a, b, c…, which the person's ssh knows by these names."""
    if not count:
        yield []
        return
    if person.uid is None:
        pytest.skip("only root can make far hosts")
    find_tool("ip", "iproute2")
    with contextlib.ExitStack() as stack:
        # Each host has its own /tmp.
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir="/var/tmp")))
        sshd = _unpack_sshd(directory)
        hosts = [Host(person, chr(ord("a") + index), directory, sshd) for index in range(count)]
        compile_program(Path(__file__).with_name("cable.c"), directory / "cable")
        _configure(person, hosts)
        stack.callback(shutil.rmtree, person.home / ".ssh")
        for host in hosts:
            stack.enter_context(contextlib.closing(host)).boot()
        yield hosts


def _configure(person, hosts):
    keys = person.home / ".ssh"
    keys.mkdir()
    subprocess.run(["ssh-keygen", "-q", "-ted25519", "-N", "", "-f", keys / "key"], check=True)
    for host in hosts:
        shutil.copytree(keys, host.home / ".ssh")
    (keys / "known_hosts").write_text("far " + (keys / "key.pub").read_text())
    names = (f"Host {host.name}\n    HostName fe80::2%%{host.device}\n" for host in hosts)
    (keys / "config").write_text("".join(names) + CONFIG)
    subprocess.run(["chown", "-R", str(person.uid), keys, *(h.home for h in hosts)], check=True)

# SPDX-License-Identifier: GPL-2.0-or-later
"""All nodes have one mount table, one set of settings, one free space and one list of users."""

from __future__ import annotations

import pytest

from ssi.testing import wait_until
from support.clusters import Cluster, Ssi, answers, kill_daemon, run_in_ramdisk, started
from support.packages import install_packages
from support.terminal import PASSWORD, attached

OWN_CLUSTER = ()

NODES = (1, 2, 3)
FAILED = 32


def sh(cluster: Cluster, node: int, script: str) -> str:
    return cluster.run(node, "sh", "-ec", script)


def find_mounted(cluster: Cluster, target: str) -> list[int]:
    """Return the nodes that have a mount on `target`."""
    return [n for n in sorted(cluster.status()) if not cluster.try_run(n, "findmnt", target).status]


def read_log(cluster: Cluster, node: int) -> str:
    return (cluster.logs / f"node{node}.log").read_text()


def test_a_bind_mount_is_on_all_nodes(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/b; echo here >/srv/a/file")
    done = trio.try_run(2, "sh", "-c", "cd /srv; mount --bind a b")
    assert (done.status, done.err) == (0, "")
    assert [trio.run(node, "cat", "/srv/b/file") for node in NODES] == ["here\n"] * 3
    assert trio.run(1, "onnode", "3", "cat", "/srv/b/file") == "here\n"
    trio.run(3, "mount", "-o", "remount,ro", "/srv/b")
    assert "Read-only" in trio.try_run(1, "touch", "/srv/b/file").err
    trio.run(1, "touch", "/srv/a/file")
    trio.run(1, "mount", "-o", "remount,rw", "/srv/b")
    trio.run(2, "touch", "/srv/b/file")
    trio.run(1, "onnode", "3", "umount", "/srv/b")
    assert find_mounted(trio, "/srv/b") == []


def test_no_flag_makes_a_shared_mount_local(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/b")
    refused = trio.try_run(1, "mount", "--bind", "--options-mode=ignore", "/srv/a", "/srv/b")
    assert (refused.status, find_mounted(trio, "/srv/b")) == (1, [])
    assert "/bin/mount acts on this node alone" in refused.err
    sh(trio, 1, "mount -i --bind --read-write --make-rslave /srv/a /srv/b")
    assert find_mounted(trio, "/srv/b") == [1, 2, 3]
    assert trio.run(3, "findmnt", "-no", "PROPAGATION", "/srv/b") == "private,slave\n"
    trio.run(2, "umount", "/srv/b")
    assert find_mounted(trio, "/srv/b") == []


def test_a_mount_that_is_busy_on_one_node_stays_on_all(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/b; mount --bind /srv/a /srv/b")
    pid = sh(trio, 3, "cd /srv/b; sleep 600 >/dev/null 2>&1 & echo $!").strip()
    refused = trio.try_run(1, "umount", "/srv/b")
    assert refused.status == FAILED
    assert refused.err == f"umount: node 3: /srv/b: target is busy (process {pid})\n"
    assert find_mounted(trio, "/srv/b") == [1, 2, 3]
    trio.run(2, "umount", "-l", "/srv/b")
    assert find_mounted(trio, "/srv/b") == []
    trio.run(3, "kill", pid)


def test_a_mount_of_one_node_says_so_and_keeps_a_shared_one_away(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/own")
    done = trio.try_run(2, "mount", "-t", "tmpfs", "none", "/srv/own")
    assert done.status == 0
    assert "on node2 only" in done.err
    refused = trio.try_run(1, "mount", "--bind", "/srv/a", "/srv/own")
    assert refused.status == FAILED
    assert "node 2: /srv/own: another file system is mounted there" in refused.err
    assert find_mounted(trio, "/srv/own") == [2]
    trio.run(2, "umount", "/srv/own")
    assert "on node1 only" in trio.try_run(1, "mount", "--bind", "/proc", "/srv/own").err
    trio.run(1, "umount", "/srv/own")
    private = trio.try_run(1, "unshare", "--mount", "mount", "--bind", "/srv/a", "/srv/own")
    assert (private.status, private.err) == (0, "")
    assert find_mounted(trio, "/srv/own") == []


def test_df_agrees(trio: Cluster) -> None:
    def read_used_mib(node: int) -> int:
        return int(trio.run(node, "df", "-m", "--output=used", "/").split()[1])

    before = read_used_mib(2)
    sh(trio, 1, "head -c 16M /dev/zero >/srv/large")
    used = [read_used_mib(node) for node in (2, 3, 1)]
    trio.run(1, "rm", "/srv/large")
    assert min(used) >= before + 15
    assert max(used) - min(used) <= 1


FSTAB = """\
UUID=0 / ext4 errors=remount-ro 0 1
proc /proc proc defaults 0 0
tmpfs /srv/each tmpfs size=1m 0 0
tmpfs /srv/three tmpfs node=3 0 0
tmpfs /srv/two tmpfs node=1:2 0 0
tmpfs /srv/later tmpfs noauto,node=2
/srv/a /srv/listed none bind 0 0
/dev/loop0 /srv/disk ext4 defaults 0 0
LABEL=missing /srv/disk ext4 node=3,nofail 0 0
nonsense
/dev/loop7 none swap sw,node=*
"""
SETTINGS = """\
vm.max_map_count = 262144
kernel.pid_max = 5000
net.ipv4.conf.*.log_martians = 1
-net.ipv4.conf.lo.log_martians
vm.nonsense = 1
"""


def test_a_boot_applies_settings_and_mounts_and_a_crash_ends_logins(trio: Cluster) -> None:
    sh(trio, 1, "cd /srv; mkdir -p a b each three two later listed disk; mount --bind a b")
    trio.run(1, "tee", "/etc/fstab", given=FSTAB.encode())
    trio.run(1, "tee", "/etc/sysctl.d/90-test.conf", given=SETTINGS.encode())
    trio.run(1, "chpasswd", given=f"root:{PASSWORD}\n".encode())
    with attached(trio, 3) as terminal:
        terminal.log_in()
        wait_until(lambda: "(node3)" in trio.run(1, "who"), "node 1 lists the login")
        assert trio.run(2, "users") == "root\n"
        assert " 1 user," in sh(trio, 2, "mkdir -p /run/systemd/system; uptime")
        assert "node3" in trio.run(2, "w")
        trio.crash(3)
    wait_until(lambda: not trio.run(2, "who"), "the login has gone with its node")
    trio.boot(3)

    keys = "vm.max_map_count", *(f"net.ipv4.conf.{one}.log_martians" for one in ("all", "lo"))
    assert trio.run(3, "sysctl", "-n", *keys).split() == ["262144", "1", "0"]
    assert run_in_ramdisk(trio, 3, "cat /proc/sys/kernel/pid_max").out != "5000\n"
    names = "b", "each", "three", "two", "later", "disk"
    assert [find_mounted(trio, f"/srv/{name}") for name in names] == [
        [1, 2, 3],
        [3],
        [3],
        [],
        [],
        [],
    ]
    wait_until(lambda: find_mounted(trio, "/srv/listed") == [1, 2, 3], "all have the new line")
    log = read_log(trio, 3)
    assert "line 2: kernel.pid_max is skipped: the cluster needs its own value" in log
    assert "line 5: vm.nonsense is skipped: the kernel has no such key" in log
    assert "50-pid-max" not in log
    assert "/dev/loop7 is skipped: /dev/loop7: read swap header failed" in log
    assert "/srv/disk is skipped: only one node may use /dev/loop0" in log
    assert "/etc/fstab, line 10: expected" in log

    sh(trio, 1, "sed -i '/loop0/d; /nonsense/d' /etc/fstab; mount -a; mount /srv/later")
    assert [find_mounted(trio, f"/srv/{name}") for name in names[1:5]] == [
        [1, 2, 3],
        [3],
        [1, 2],
        [2],
    ]
    sh(trio, 1, ": >/etc/fstab; rm /etc/sysctl.d/90-test.conf; umount /srv/b /srv/listed")


@pytest.mark.slow
def test_a_new_daemon_knows_its_mounts_and_applies_no_setting_again(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/b; mount --bind /srv/a /srv/b")
    sh(trio, 1, "echo vm.swappiness=7 >/etc/sysctl.conf")
    kill_daemon(trio, 2)
    trio.run(1, "umount", "/srv/b")
    wait_until(lambda: answers(trio, 2), "node 2 answers")
    assert find_mounted(trio, "/srv/b") == []
    assert trio.run(2, "sysctl", "-n", "vm.swappiness") != "7\n"
    trio.run(1, "rm", "/etc/sysctl.conf")


@pytest.mark.slow
def test_a_booting_node_skips_a_line_that_was_unmounted(trio: Cluster) -> None:
    sh(trio, 1, "mkdir -p /srv/a /srv/b; echo '/srv/a /srv/b none bind' >/etc/fstab; mount /srv/b")
    assert find_mounted(trio, "/srv/b") == [1, 2, 3]
    trio.run(2, "umount", "/srv/b")
    trio.crash(3)
    trio.boot(3)
    assert find_mounted(trio, "/srv/b") == []
    sh(trio, 1, ": >/etc/fstab")


@pytest.mark.slow
def test_a_further_gfs2_disk_is_found_under_any_name(trio: Cluster) -> None:
    sh(
        trio,
        1,
        "mkdir -p /srv/more; head -c 64M /dev/zero >/srv/image; losetup /dev/loop1 /srv/image",
    )
    sh(trio, 1, "mkfs.gfs2 -qOK -p lock_dlm -t ssi:more -j3 -J8 /dev/loop1")
    refused = trio.try_run(1, "mount", "/dev/loop1", "/srv/more")
    assert refused.status == FAILED
    assert "node 2-3: " in refused.err
    assert find_mounted(trio, "/srv/more") == []
    for node in 2, 3:
        trio.run(node, "losetup", f"/dev/loop{node}", "/srv/image")
    trio.run(1, "mount", "/dev/loop1", "/srv/more")
    sh(trio, 2, "echo here >/srv/more/file; head -c 4M /dev/zero >/srv/more/large")
    assert trio.run(3, "cat", "/srv/more/file") == "here\n"
    assert len({trio.run(node, "df", "--output=used", "/srv/more") for node in NODES}) == 1
    trio.ssi("stop", str(trio.number), "3")
    trio.run(2, "umount", "/dev/loop2")
    assert find_mounted(trio, "/srv/more") == []
    sh(trio, 1, "onall losetup -D; rm /srv/image")


WRITER = """\
[Service]
ExecStart=/bin/sh -c 'echo node${SSI_NODE} >>/srv/held/starts; sync; exec sleep infinity'
"""


def test_the_next_node_takes_a_disk_over_before_its_service(trio: Cluster) -> None:
    install_packages(trio, "e2fsprogs")
    sh(trio, 1, "mkdir -p /srv/held; mkfs.ext4 -q /srv/held.img 8M; tune2fs -c1 /srv/held.img")
    trio.run(1, "tee", "/etc/systemd/system/writer.service", given=WRITER.encode())
    sh(trio, 1, "echo '/srv/held.img /srv/held ext4 loop,node=2:3 0 2' >/etc/fstab; sync")
    assert "mounted on node 2" in trio.try_run(1, "mount", "/srv/held").err
    sh(trio, 1, "echo 'wr:2345:service@2:writer' >>/etc/inittab.ssi; telinit q")
    sh(trio, 3, "systemctl start writer; sed -i s/@2:writer/@3:writer/ /etc/inittab.ssi; sync")
    wait_until(lambda: not trio.try_run(2, "sync", "/srv/held/starts").status, "node 2 writes")
    assert find_mounted(trio, "/srv/held") == [2]
    trio.crash(2)
    trio.run(1, "telinit", "q")
    wait_until(lambda: "node3" in trio.try_run(3, "cat", "/srv/held/starts").out, "node 3 writes")
    assert sh(trio, 3, "cat /srv/held/starts") == "node2\nnode3\n"
    assert sh(trio, 3, "tune2fs -l /dev/loop0 | grep '^Mount count'").split()[-1] == "1"
    trio.boot(2)
    assert find_mounted(trio, "/srv/held") == [3]
    assert "is mounted on node 3" in trio.try_run(2, "umount", "/srv/held").err
    sh(trio, 3, "systemctl stop writer; mount --bind /srv/held /mnt")
    assert "mounted on /mnt too" in trio.try_run(3, "umount", "/srv/held").err
    sh(trio, 3, "umount /mnt; umount /srv/held; mount /srv/held")
    assert find_mounted(trio, "/srv/held") == [2]
    trio.ssi("stop", str(trio.number), "2")
    wait_until(lambda: find_mounted(trio, "/srv/held") == [3], "node 3 has the disk again")
    sh(trio, 3, "test -s /srv/held/starts; umount /srv/held; : >/etc/fstab")
    assert sh(trio, 1, "ls /srv/held") == ""


def test_a_disk_passes_a_node_that_cannot_mount_it(trio):
    install_packages(trio, "e2fsprogs")
    sh(trio, 1, "mkdir -p /srv/lacks; mkfs.ext4 -q /srv/lacks.img 8M")
    sh(trio, 1, "onall -n 1,2 ln -s /srv/lacks.img /run/node/disk")
    sh(trio, 1, "echo '/run/node/disk /srv/lacks ext4 loop,node=2:3:1' >/etc/fstab")
    sh(trio, 2, "mount /srv/lacks; touch /srv/lacks/kept; sync")
    trio.crash(2)
    trio.node(1).wait_until("test", "-e", "/srv/lacks/kept")
    assert "Read-only" in trio.try_run(3, "touch", "/srv/lacks/astray").err
    sh(trio, 3, "ln -s /srv/lacks.img /run/node/disk")
    sh(trio, 1, "umount /srv/lacks; mount /srv/lacks")
    sh(trio, 3, "rm /srv/lacks/kept; umount /srv/lacks; : >/etc/fstab")
    assert find_mounted(trio, "/srv/lacks") == []


EXPORT = """\
NFS_CORE_PARAM { Protocols = 4; }
NFSV4 { Graceless = true; }
EXPORT {
    Export_Id = 1; Path = /memory; Pseudo = /memory; Access_Type = RW; Squash = none;
    FSAL { Name = MEM; }
}
MEM { Inode_Size = 4096; }
"""


@pytest.mark.slow
def test_an_nfs_mount_is_on_all_nodes(ssi: Ssi) -> None:
    with started(ssi, 2, "-m", "500") as cluster:
        install_packages(cluster, "nfs-common", "nfs-ganesha", "nfs-ganesha-mem")
        cluster.run(1, "tee", "/etc/ganesha/ganesha.conf", given=EXPORT.encode())
        sh(cluster, 2, "systemctl restart nfs-ganesha; mkdir /srv/far")
        wait_until(lambda: not cluster.try_run(2, "nc", "-z", "node1", "2049").status, "it serves")
        sh(cluster, 2, "mount node1:/memory /srv/far; echo here >/srv/far/file")
        cluster.boot(3)
        assert [cluster.run(node, "cat", "/srv/far/file") for node in NODES] == ["here\n"] * 3
        assert sh(cluster, 3, "stat -fc %T /srv/far") == "nfs\n"
        cluster.run(3, "umount", "/srv/far")
        assert find_mounted(cluster, "/srv/far") == []

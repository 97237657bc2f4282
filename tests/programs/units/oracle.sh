# SPDX-License-Identifier: GPL-2.0-or-later
# shellcheck shell=sh
# Becomes a systemd that knows only the units of the cases. Run it in new namespaces.
for directory in /run /srv /etc/systemd/system /var/lib/systemd; do
    mount -t tmpfs -o mode=755 oracle $directory
done
echo +cpu +memory +pids >/sys/fs/cgroup/cgroup.subtree_control
mkdir /sys/fs/cgroup/oracle
echo 0 >/sys/fs/cgroup/oracle/cgroup.procs
umount /sys/fs/cgroup
for name in sysinit basic multi-user; do
    echo '[Unit]' >/etc/systemd/system/$name.target
done
exec unshare --cgroup sh -ec 'mount -t cgroup2 oracle /sys/fs/cgroup; exec "$@"' sh \
    env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system SYSTEMD_GENERATOR_PATH=/none \
    /usr/lib/systemd/systemd --system --unit=basic.target --log-target=null

# SPDX-License-Identifier: GPL-2.0-or-later
# shellcheck shell=sh
# Becomes a systemd that knows only the units of the cases. Run it in new namespaces.
for directory in /run /srv /etc/systemd/system /var/lib/systemd; do
    mount -t tmpfs -o mode=755 oracle $directory
done
mount -t cgroup2 oracle /sys/fs/cgroup
for name in sysinit basic multi-user; do
    echo '[Unit]' >/etc/systemd/system/$name.target
done
exec env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system SYSTEMD_GENERATOR_PATH=/none \
    /usr/lib/systemd/systemd --system --unit=basic.target --log-target=null

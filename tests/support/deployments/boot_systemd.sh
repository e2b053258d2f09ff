#!/bin/sh
# boot_systemd.sh ROOT VOLUME [SOURCE TARGET]...: the first process of new namespaces, see systemd.py.
# Each SOURCE is mounted read-only in ROOT. So are the kernel's settings, which systemd would change for the machine.
set -eu
mount --bind "$1" "$1"
cd "$1"
mkdir -p dev proc sys run tmp var/tmp var/lib/private home root old
chmod 1777 tmp var/tmp
chmod 700 "$2"
mount --bind "$2" var/lib/private
shift 2
while [ $# -gt 0 ]; do
    mkdir -p ".$2"
    mount --bind -o ro "$1" ".$2"
    shift 2
done
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
mount --bind -o ro /sys sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
ln -s pts/ptmx dev/ptmx
pivot_root . old
umount --lazy /old
mount --make-rshared /
# Only the units of the test exist, so nothing else starts.
exec setpriv --bounding-set=-net_admin,-sys_boot,-sys_module,-sys_time,-audit_write,-audit_control \
    env -i container=test SYSTEMD_UNIT_PATH=/etc/systemd/system SYSTEMD_GENERATOR_PATH=/dev/null \
    /lib/systemd/systemd --unit=basic.target

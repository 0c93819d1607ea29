#!/bin/bash
# The first process of the test kernel. Its root is the machine's root, read-only, and $EXCHANGE is a directory of the
# machine with the script `command`. It runs that script on a writable view of the root, and leaves the file `status`.
set -eu
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/root

# All writes go to the disk, which is discarded.
root=/mnt/root
mount -t proc proc /proc
mount -t devtmpfs dev /dev 2>/dev/null || test -b /dev/ubda
mount /dev/ubda /mnt
mkdir $root /mnt/{changes,work,tmp,var-tmp}
mount -t overlay -o lowerdir=/,upperdir=/mnt/changes,workdir=/mnt/work overlay $root
# Engines keep their containers in overlays, which cannot lie on another overlay.
mount --bind /mnt/var-tmp $root/var/tmp
mount --bind /mnt/tmp $root/tmp
chmod 1777 $root/tmp $root/var/tmp
mkdir $root/{exchange,machine}
busybox mount -t hostfs -o "$EXCHANGE" hostfs $root/exchange

# runc cannot start a container below a chroot.
cd $root
pivot_root . machine
for each in proc:/proc sysfs:/sys cgroup2:/sys/fs/cgroup devtmpfs:/dev devpts:/dev/pts tmpfs:/dev/shm tmpfs:/run; do
  mount --mkdir -t "${each%:*}" none "${each#*:}"
done
umount --lazy /machine
ln -s /proc/self/fd /dev/fd
for each in 0:stdin 1:stdout 2:stderr; do ln -s "fd/${each%:*}" "/dev/${each#*:}"; done

hostname kernel
ip link set lo up
# New network namespaces inherit this setting, and Docker Swarm's routing mesh relies on that.
sysctl -qw net.ipv4.ip_forward=1
ulimit -n 65536

set +e
bash /exchange/command
echo $? >/exchange/status
exec busybox poweroff -f

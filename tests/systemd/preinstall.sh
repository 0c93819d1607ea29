#!/usr/bin/env bash
# Installs pyswarm from a clone on the disk of a virtual machine that is off.
#   preinstall.sh DISK CLONE
# On this machine's processor that takes a minute, on an emulated one a quarter of an hour.
set -euo pipefail
if [[ ${3:-} != inside ]]; then
  exec unshare --mount --net --pid --fork --kill-child "$0" "$@" inside
fi
disk=$1 clone=$2
root=$disk.mount

mkdir -p "$root"
mount -o loop "$disk" "$root"
cp -r "$clone" "$root/pyswarm"
mount -t proc proc "$root/proc"
mount --bind /dev "$root/dev"
chroot "$root" env -i HOME=/root PATH=/usr/local/bin:/usr/bin:/bin /pyswarm/deploy/install.sh --with-packages
umount --recursive "$root"
rmdir "$root"

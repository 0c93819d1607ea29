#!/usr/bin/env bash
# Makes the root folder and the kernel of a Debian 12 host for 64-bit Arm, and a busybox image's files for Arm.
#   root.sh FOLDER
# No program for Arm runs here: the packages are only unpacked, and this script does what is needed of their own scripts.
set -euo pipefail
folder=$1
root=$folder/root
tests=$(dirname "$0")/..

packages=(systemd-sysv udev kmod iproute2 procps docker.io etcd-server nftables python3 btrfs-progs xfsprogs restic rsync
  busybox-static linux-image-cloud-arm64)
mmdebstrap --variant=extract --architectures=arm64 --include='?essential' --include="${packages[*]}" \
  --setup-hook='for name in bin sbin lib; do mkdir -p "$1/usr/$name"; ln -s "usr/$name" "$1/$name"; done' bookworm "$root"

mv "$root"/boot/vmlinuz-* "$folder/vmlinuz"
depmod --basedir "$root" "$(ls "$root/lib/modules")"
cp "$root/usr/share/base-passwd/passwd.master" "$root/etc/passwd"
cp "$root/usr/share/base-passwd/group.master" "$root/etc/group"
echo 'g docker -' >"$root/usr/lib/sysusers.d/docker.conf"
for name in ip{,6}tables{,-save,-restore}; do
  ln -s xtables-nft-multi "$root/usr/sbin/$name"
done
rm -rf "$root"/var/{run,lock} "$root/etc/hostname"
ln -s /run "$root/var/run"
# Without this file, systemd would enable all units at the first boot.
: >"$root/etc/machine-id"
: >"$root/etc/resolv.conf"
echo '127.0.0.1 localhost' >"$root/etc/hosts"

"$tests/systemd/units.sh" "$root"
"$tests/failover/guest.sh" "$root"
units=$root/etc/systemd/system
mkdir "$units/multi-user.target.d"
printf '[Unit]\nWants=%s\n' systemd-networkd.service systemd-network-generator.service commands.socket files.socket \
  pyswarmd.service >"$units/multi-user.target.d/enabled.conf"
ln -s /dev/null "$units/getty.target"

environment=/opt/pyswarm/current
mkdir -p "$root$environment/bin" "$root/usr/local/bin"
echo 'home = /usr/bin' >"$root$environment/pyvenv.cfg"
ln -s /usr/bin/python3 "$root$environment/bin/python"

mkdir -p "$folder"/image/{bin,tmp}
cp "$root/bin/busybox" "$folder/image/bin/"
for name in $(busybox --list); do
  [[ $name == busybox ]] || ln -s busybox "$folder/image/bin/$name"
done
mkdir -p "$root/srv"
tar -C "$folder/image" -cf "$root/srv/busybox.tar" .

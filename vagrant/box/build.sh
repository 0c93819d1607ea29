#!/usr/bin/env bash
# Makes the lab's boxes, .lab/box/libvirt.box and .lab/box/virtualbox.box, from the packages of Debian 13.
# mmdebstrap installs the packages, and genimage makes the disk. Neither needs a loop device, a virtual machine or a
# mount, so this script also runs in a container.
set -euo pipefail
cd "$(dirname "$0")"
PATH=$PATH:/usr/sbin:/sbin
umask 022

readonly SUITE=trixie
# The kernel for clouds is smaller, but it has no driver for the network card of VirtualBox.
readonly FOR_BOOT=linux-image-amd64,initramfs-tools,zstd,grub-pc-bin,e2fsprogs,systemd-sysv,udev,dbus,systemd-timesyncd
readonly FOR_VAGRANT=ifupdown,dhcpcd-base,netbase,openssh-server,sudo,rsync
readonly FOR_USERS=ca-certificates,curl,iputils-ping,less,nano,procps
readonly NEEDED_GIB=4

fail() {
  echo "$*" >&2
  exit 1
}

[[ $(id -u) == 0 ]] || fail "only root can make the box: run 'sudo make box'"
[[ $(uname -m) == x86_64 ]] ||
  fail "the box is for x86-64, and this machine is $(uname -m): set PYSWARM_BOX to a Debian box for this machine"
# The clone may be on a file system that has no owners or device files, such as a folder of Windows.
scratch=$(mktemp -d -p "${TMPDIR:-/var/tmp}" pyswarm-box.XXXXXX)
trap 'rm -rf --one-file-system "$scratch"' EXIT
chmod 755 "$scratch" # apt downloads as a user of its own
(($(df --output=avail -k "$scratch" | tail -n 1) >= NEEDED_GIB * 1024 * 1024)) ||
  fail "making the box needs $NEEDED_GIB GiB in ${scratch%/*}: free some space, or name another folder in TMPDIR"

echo "[1/3] installing Debian's packages"
mmdebstrap --variant=minbase --include="$FOR_BOOT,$FOR_VAGRANT,$FOR_USERS" \
  --customize-hook='upload vagrant.pub /tmp/vagrant.pub' --customize-hook='chroot "$1" bash <configure.sh' \
  "$SUITE" "$scratch/root"

echo "[2/3] making the disk"
genimage --config disk.cfg --loglevel 0 --rootpath "$scratch/root" --inputpath "$scratch/root/boot/grub" \
  --tmppath "$scratch/tmp" --outputpath "$scratch"
rm -rf --one-file-system "$scratch"/{root,tmp,root.ext4}
disk_bytes=$(stat -c %s "$scratch/disk.img")

echo "[3/3] packing the boxes"
mkdir "$scratch"/{libvirt,virtualbox}
qemu-img convert -f raw -O qcow2 "$scratch/disk.img" "$scratch/libvirt/box.img"
printf '{"provider": "libvirt", "format": "qcow2", "virtual_size": %d}\n' $((disk_bytes / 1024 ** 3)) \
  >"$scratch/libvirt/metadata.json"
qemu-img convert -f raw -O vmdk -o subformat=streamOptimized "$scratch/disk.img" "$scratch/virtualbox/box.vmdk"
sed "s/@DISK_BYTES@/$disk_bytes/" box.ovf >"$scratch/virtualbox/box.ovf"
echo '{"provider": "virtualbox"}' >"$scratch/virtualbox/metadata.json"

cd ../..
mkdir -p .lab/box
for provider in libvirt virtualbox; do
  # Vagrant must never find half a box.
  (cd "$scratch/$provider" && tar -c -- *) >".lab/box/$provider.new"
  mv ".lab/box/$provider.new" ".lab/box/$provider.box"
done
# The owner of the clone must be able to delete the boxes, and to run the tests that write to .lab.
chown --reference=. .lab .lab/box .lab/box/*.box
echo "The boxes are in .lab/box. Start the lab with: cd vagrant && vagrant up"

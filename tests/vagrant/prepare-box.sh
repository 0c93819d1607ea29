#!/usr/bin/env bash
# Writes a copy of the lab's box into a clone, with what the test's machines could not download.
#   prepare-box.sh BOX CLONE WHEELS
# The clone's own installer adds pyswarm and Debian's packages, which would take an emulated processor half an hour.
set -euo pipefail
if [[ ${4:-} != inside ]]; then
  exec unshare --mount --pid --fork --kill-child "$0" "$@" inside
fi
box=$1 clone=$2 wheels=$3

mkdir -p "$clone/.lab/box/root"
cd "$clone/.lab/box"
tar -xf "$box"
qemu-img convert -O raw box.img disk
mount -o loop,offset=1M,noinit_itable disk root
mount -t proc proc root/proc
mount --rbind /dev root/dev
mount --bind /etc/hosts root/etc/hosts
mount --bind /etc/resolv.conf root/etc/resolv.conf
mount --bind "$wheels" root/mnt
rsync -a --exclude='.*' "$clone/" root/pyswarm
chroot root env -i HOME=/root PATH=/usr/local/bin:/usr/bin:/bin PIP_NO_INDEX=1 PIP_FIND_LINKS=/mnt \
  /pyswarm/deploy/install.sh --with-packages --no-doctor
chroot root apt-get clean
# Vagrant has to copy the lab's scripts itself.
rm -r root/pyswarm/{vagrant,deploy}

# The Vagrantfile beside this script imports the image.
install -D "$(command -v busybox)" image/bin/busybox
chroot image /bin/busybox --install -s /bin
tar -C image -cf root/srv/busybox.tar .

umount --recursive root
qemu-img convert -f raw -O qcow2 disk box.img
tar -cf libvirt.box --remove-files box.img metadata.json
rm -r disk image root

#!/usr/bin/env bash
# Makes virtual machines' kernel, and their disk from what is in the root folder.
#   disk.sh FOLDER
set -euo pipefail
folder=$1
root=$folder/root
here=$(dirname "$(realpath "$0")")

# Debian's kernel for clouds reads such a disk by itself, so there is no initial RAM disk, nor the packages that make one.
mkdir "$folder/kernel"
cd "$folder/kernel"
package=$(apt-cache depends linux-image-cloud-amd64 | sed -n 's/.*Depends: \(linux-image-.*\)/\1/p')
apt-get -o APT::Sandbox::User=root -qq download "$package"
dpkg -x ./*.deb .
mv lib/modules "$root/usr/lib/"
mv boot/vmlinuz-* "$folder/vmlinuz"
chroot "$root" depmod "${package#linux-image-}"

"$here/units.sh" "$root"
chroot "$root" systemctl -q disable etcd
chroot "$root" systemctl -q enable systemd-networkd systemd-network-generator commands.socket
echo '/dev/nvme0n1 / ext4 defaults 0 1' >"$root/etc/fstab"

mke2fs -q -t ext4 -d "$root" "$folder/disk" 8G
rm -rf "$root" "$folder/kernel"

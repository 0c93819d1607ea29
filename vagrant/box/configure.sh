#!/usr/bin/env bash
# Turns a new Debian installation into a Vagrant box. build.sh runs this script inside the installation.
set -euo pipefail

# Vagrant logs in with its well-known key, and replaces that key at the first start of each machine.
useradd --create-home --shell /bin/bash vagrant
install -d -m 700 -o vagrant -g vagrant ~vagrant/.ssh
install -m 600 -o vagrant -g vagrant /tmp/vagrant.pub ~vagrant/.ssh/authorized_keys
echo 'vagrant ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/vagrant
chmod 440 /etc/sudoers.d/vagrant

# Each machine makes its own ID and SSH keys. Debian's unit for the keys runs only at systemd's "first boot", which
# would also enable every installed service. An empty machine-id gets a new ID without that.
: >/etc/machine-id
rm -f /var/lib/dbus/machine-id /etc/ssh/ssh_host_*
mkdir /etc/systemd/system/sshd-keygen.service.d
printf '[Unit]\nConditionFirstBoot=\n' >/etc/systemd/system/sshd-keygen.service.d/every-boot.conf

# mmdebstrap has copied the name and the name servers of the machine that makes the box.
echo debian >/etc/hostname
: >/etc/resolv.conf
printf '127.0.0.1 localhost\n127.0.1.1 debian\n::1 localhost ip6-localhost ip6-loopback\n' >/etc/hosts
cat >/etc/network/interfaces <<'TEXT'
auto lo
iface lo inet loopback

auto eth0
iface eth0 inet dhcp
TEXT

echo 'LABEL=root / ext4 defaults 0 1' >/etc/fstab
# Debian points the links /vmlinuz and /initrd.img at the newest kernel, so GRUB's configuration never has to change.
mkdir -p /boot/grub
cat >/boot/grub/grub.cfg <<'TEXT'
linux /vmlinuz root=LABEL=root ro net.ifnames=0 quiet
initrd /initrd.img
boot
TEXT
# disk.cfg puts these two parts of GRUB in front of the partition.
cp /usr/lib/grub/i386-pc/boot.img /boot/grub/
grub-mkimage --format=i386-pc --prefix='(,msdos1)/boot/grub' --output=/boot/grub/core.img \
  biosdisk part_msdos ext2 normal linux boot

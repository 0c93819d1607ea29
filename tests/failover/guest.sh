#!/usr/bin/env bash
# Gives the root folder of a guest a place for its second disk, and files.socket, which the caller has to enable.
#   guest.sh ROOT
set -euo pipefail
root=$1

mkdir -p "$root/var/lib/pyswarm-volumes"
echo '/dev/vda /var/lib/pyswarm-volumes ext4 x-systemd.device-timeout=15min 0 0' >>"$root/etc/fstab"
# The events of all other devices would take a third of each boot.
mkdir "$root/etc/systemd/system/systemd-udev-trigger.service.d"
printf '[Service]\nExecStart=\nExecStart=udevadm trigger --action=add -s pci -s virtio -s block\n' \
  >"$root/etc/systemd/system/systemd-udev-trigger.service.d/few.conf"
# rsync brings changed source into a machine that runs.
printf '[root]\npath = /\nread only = no\nuid = root\ngid = root\nreverse lookup = no\n' >"$root/etc/rsyncd.conf"
printf '[Socket]\nListenStream=873\nAccept=yes\n[Install]\nWantedBy=sockets.target\n' >"$root/etc/systemd/system/files.socket"
printf '[Service]\nExecStart=/usr/bin/rsync --daemon\nStandardInput=socket\n' >"$root/etc/systemd/system/files@.service"

#!/usr/bin/env bash
# Makes the root folder of Debian hosts that run systemd and reach no package archive.
#   root.sh FOLDER SUITE [PACKAGE...]
# apt has the archive's real lists, with backports as on Debian's cloud images. What pyswarm needs, and is not among the
# packages, waits in its cache, and /srv/later lists it. An engine that is among them gets busybox for an image.
set -euo pipefail
folder=$1 suite=$2
shift 2
root=$folder/root

base=(systemd-sysv dbus iproute2 procps "$@")
later=(docker.io apparmor ca-certificates etcd-server nftables python3-venv btrfs-progs xfsprogs restic rsync wireguard-go
  haproxy drbd-utils kmod)
[[ $suite == bookworm ]] || later+=(docker-cli)
backports='sed -i "1{p;s/ '$suite' / '$suite'-backports /}" "$1/etc/apt/sources.list"'
mmdebstrap --variant=minbase --include="$(IFS=,; echo "${base[*]}")" \
  --aptopt='Apt::Install-Recommends "false"' --dpkgopt=force-unsafe-io --setup-hook="$backports" \
  --customize-hook='chroot "$1" apt-get -y --download-only install '"${later[*]}" \
  --skip=cleanup/apt "$suite" "$root"
echo "${later[*]}" >"$root/srv/later"

# `apt-get update` fails at once, and keeps the lists.
: >"$root/etc/resolv.conf"
echo 'Acquire::Retries "0";' >"$root/etc/apt/apt.conf.d/offline"
printf '[global]\nno-index = true\nfind-links = /srv/wheels\n' >"$root/etc/pip.conf"

[[ -e $root/usr/sbin/dockerd ]] || exit 0
mkdir -p "$folder/image/bin"
cp "$(command -v busybox)" "$folder/image/bin/busybox"
for name in $(busybox --list); do
  [[ $name == busybox ]] || ln -s busybox "$folder/image/bin/$name"
done
tar -C "$folder/image" -cf "$root/srv/busybox.tar" .
cat >"$root/etc/systemd/system/busybox-image.service" <<'UNIT'
[Unit]
After=docker.service
Requires=docker.service
ConditionPathExists=/srv/busybox.tar

[Service]
Type=oneshot
ExecStart=/usr/bin/docker import --change 'CMD ["sh"]' /srv/busybox.tar busybox:latest
ExecStartPost=/bin/rm /srv/busybox.tar

[Install]
WantedBy=multi-user.target
UNIT
ln -s ../busybox-image.service "$root/etc/systemd/system/multi-user.target.wants/"

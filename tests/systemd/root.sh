#!/usr/bin/env bash
# Makes the root folder of Debian hosts that run systemd and reach no package archive.
#   root.sh FOLDER [PACKAGE...]
# What pyswarm needs, and is not among the packages, waits there for apt and pip to install. An engine that is among them
# gets busybox for an image.
set -euo pipefail
folder=$1
shift
clone=$(cd "$(dirname "$0")/../.." && pwd)
root=$folder/root

base=(systemd-sysv dbus iproute2 procps "$@")
later=(docker.io apparmor ca-certificates etcd-server nftables python3-venv btrfs-progs xfsprogs restic rsync wireguard-go
  haproxy)
mmdebstrap --variant=minbase --include="$(IFS=,; echo "${base[*]}")" \
  --aptopt='Apt::Install-Recommends "false"' --dpkgopt=force-unsafe-io \
  --customize-hook='mkdir -p "$1/srv/packages/partial"' \
  --customize-hook='chroot "$1" apt-get -y --download-only -o Dir::Cache::archives=/srv/packages install '"${later[*]}" \
  --skip=cleanup/apt bookworm "$root"

# What apt and pip find when there is no network.
(cd "$root/srv/packages" && rm -rf partial lock && dpkg-scanpackages . >Packages 2>/dev/null)
rm -rf "$root"/etc/apt/sources.list* "$root"/var/lib/apt/lists/* "$root"/var/cache/apt/*.bin
echo 'deb [trusted=yes] file:/srv/packages ./' >"$root/etc/apt/sources.list"
needed='import tomllib; p = tomllib.load(open("pyproject.toml", "rb"))
print(*p["build-system"]["requires"], *p["project"]["dependencies"], sep="\n")'
cd "$clone"
.venv/bin/python -c "$needed" >"$folder/needed"
.venv/bin/python -m pip wheel -q -w "$root/srv/wheels" -r "$folder/needed"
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

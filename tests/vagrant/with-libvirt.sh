#!/usr/bin/env bash
# Runs a command beside a libvirtd of its own, which keeps its files in FOLDER.
#   with-libvirt.sh FOLDER COMMAND...
# Both are in new namespaces, so the machines reach no other network, and they end when the command ends.
set -euo pipefail
if [[ $1 != inside ]]; then
  exec unshare --net --mount --pid --fork --mount-proc --kill-child "$0" inside "$@"
fi
folder=$2

ip link set lo up
mount -t sysfs sysfs /sys
mount -t tmpfs run /run
# Whatever libvirt and this script write to these folders must not reach this machine.
for path in /etc /var/lib /var/log /var/cache; do
  mkdir -p "$folder$path"/{upper,work}
  mount -t overlay overlay -o "lowerdir=$path,upperdir=$folder$path/upper,workdir=$folder$path/work" "$path"
done
# The machines and networks of a libvirt that this machine has must not be seen.
for path in /etc/libvirt /var/{lib,log,cache}/libvirt; do
  mkdir -p "$path" "$folder$path"
  mount --bind "$folder$path" "$path"
done
: >"$folder/resolv.conf"
[[ ! -e /etc/resolv.conf ]] || mount --bind "$folder/resolv.conf" /etc/resolv.conf

# Debian's libvirtd looks this user up even if it runs qemu as root.
getent passwd libvirt-qemu >/dev/null || useradd --system --user-group libvirt-qemu
echo 'auth_unix_rw = "none"' >/etc/libvirt/libvirtd.conf
cat >/etc/libvirt/qemu.conf <<'TEXT'
user = "root"
group = "root"
security_driver = "none"
cgroup_controllers = []
namespaces = []
stdio_handler = "file"
remember_owner = 0
TEXT
libvirtd --daemon
# This shell stays, because the first process of the namespace has to collect the processes that end.
"${@:3}"

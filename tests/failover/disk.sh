#!/usr/bin/env bash
# Gives the disk of a virtual machine PostgreSQL's image and a place for a second disk, and stops what it does not need.
#   disk.sh FOLDER IMAGE.tar
# FOLDER has the disk. It also gets the image's files, in `postgres`, whose clients then run on this machine.
# All of this would take an emulated processor many minutes.
set -euo pipefail
if [[ ${3:-} != inside ]]; then
  exec unshare --mount --net --pid --fork --kill-child --mount-proc "$0" "$@" inside
fi
folder=$1 archive=$2
root=$folder/root image=$folder/postgres bin=/usr/lib/postgresql/15/bin

mkdir -p "$root" "$image"
tar -C "$image" -xf "$archive"
mount -t tmpfs shm "$image/dev/shm"
# The settings differ from the defaults only so that the write-ahead log fits into a small volume.
chroot "$image" install -d -m 700 -o postgres -g postgres /template
chroot --userspec=postgres:postgres "$image" env -i sh -e >/dev/null <<SCRIPT
$bin/initdb --no-sync --locale=C --auth=trust --wal-segsize=1 /template
echo 'host all all all trust' >>/template/pg_hba.conf
printf '%s\n' "listen_addresses = '*'" 'min_wal_size = 8MB' 'max_wal_size = 32MB' >>/template/postgresql.conf
$bin/pg_ctl -D /template -o '-k /tmp -h "" -c fsync=off' start
$bin/psql --host=/tmp -c 'CREATE TABLE commits (id bigint PRIMARY KEY)'
$bin/pgbench --host=/tmp --initialize --quiet 2>&1
$bin/pg_ctl -D /template stop
SCRIPT
umount "$image/dev/shm"
cat >"$image/serve" <<SCRIPT
[ -d /data/pg ] || { rm -rf /data/new; cp -a /template /data/new; sync -f /data/new; mv /data/new /data/pg; }
exec setpriv --reuid=postgres --regid=postgres --clear-groups $bin/postgres -k /tmp -D /data/pg
SCRIPT

mount -o loop "$folder/disk" "$root"
mount -t tmpfs run /run # so that this engine and the machine's own do not meet
dockerd --config-file <(echo '{}') --data-root "$root/var/lib/docker" --storage-driver overlay2 --bridge none \
  --iptables=false 2>"$folder/dockerd.log" &
engine=$!
export DOCKER_HOST=unix:///run/docker.sock
until docker version &>/dev/null; do
  kill -0 $engine
  sleep 0.2
done
tar -C "$image" -c . | docker import --change 'CMD ["sh", "-e", "/serve"]' - postgres:15
kill $engine
wait $engine

"$(dirname "$0")/guest.sh" "$root"
chroot "$root" systemctl -q enable files.socket
chroot "$root" systemctl -q disable busybox-image haproxy e2scrub_reap getty@tty1 \
  apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer fstrim.timer
chroot "$root" systemctl -q mask serial-getty@ttyS0 getty-static
umount --recursive "$root"
rmdir "$root"

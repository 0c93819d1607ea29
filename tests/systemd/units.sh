#!/usr/bin/env bash
# Gives the root folder of a virtual machine long timeouts, and commands.socket, which the caller has to enable.
#   units.sh ROOT
set -euo pipefail
root=$1

# An emulated processor takes minutes for what others do in a second.
mkdir "$root/etc/systemd/system.conf.d"
printf '[Manager]\nDefaultTimeoutStartSec=15min\n' >"$root/etc/systemd/system.conf.d/timeout.conf"

units=$root/etc/systemd/system
mkdir "$units/systemd-networkd-wait-online.service.d"
printf '[Service]\nExecStart=\nExecStart=/lib/systemd/systemd-networkd-wait-online --timeout=0\n' \
  >"$units/systemd-networkd-wait-online.service.d/timeout.conf"
cat >"$units/commands.socket" <<'UNIT'
[Socket]
ListenStream=99
Accept=yes

[Install]
WantedBy=sockets.target
UNIT
cat >"$units/commands@.service" <<'UNIT'
[Unit]
Description=Runs what is sent, and answers with its output and exit code
CollectMode=inactive-or-failed

[Service]
Environment=HOME=/root
ExecStart=/bin/sh -c 'sh -c "$(cat)"; echo " $?"'
StandardInput=socket
StandardError=journal
KillMode=process
UNIT

#!/usr/bin/env bash
# Installs pyswarm on this host, upgrades it, or removes it: `install.sh --help`. docs/reference/hosts.md lists its files.
set -euo pipefail

# Commands must go to this host's daemon, even if a context or a variable names a remote swarm.
[[ ${PYSWARM_HOST:-${DOCKER_HOST:-}} == unix://* ]] || export PYSWARM_HOST=unix:///run/pyswarm/docker.sock

readonly HOME_DIR=/opt/pyswarm # has a folder for each installation, and the link `current` to the one in use
readonly CURRENT=$HOME_DIR/current
readonly PACKAGES=$HOME_DIR/debian-packages # lists the packages that this script installed
readonly BACKUPS=/var/backups/pyswarm
readonly BIN_DIR=/usr/local/bin
readonly UNIT_DIR=/etc/systemd/system
readonly TIMER=pyswarm-backup.timer
readonly NETWORKD_CONF=/etc/systemd/networkd.conf.d/pyswarm.conf
readonly NEEDRESTART_CONF=/etc/needrestart/conf.d/pyswarm.conf
readonly ENGINE_CONF=/etc/docker/daemon.json
readonly DAEMON_CONF=/etc/pyswarm/pyswarmd.toml
readonly CERTS=/var/lib/pyswarm/certs
readonly PID_FILE=/run/pyswarm/pyswarmd.pid
readonly APT_LOCK_TIMEOUT_S=600 # a new host often installs its updates meanwhile
# A copy of RELEASES in common/compatibility/previous_release.py, as this script also runs alone. A test compares them.
readonly RELEASES=(0.9:5542d402 0.10:a8691a2c)
readonly PREVIOUS_RELEASE=${RELEASES[-1]%:*}
readonly PREVIOUS_FORMAT=${PREVIOUS_RELEASE#0.}
# Shell, the folder where it looks for completions, and the file's name there.
readonly COMPLETIONS=(
  'bash /usr/local/share/bash-completion/completions pyswarm'
  'zsh /usr/local/share/zsh/site-functions _pyswarm'
  'fish /usr/local/share/fish/vendor_completions.d pyswarm.fish'
)
# The files from which a wheel is built.
readonly PARTS=(cli gateway manager agent overlay daemon proto common deploy LICENSE README.md pyproject.toml setup.py)

usage() {
  cat <<'TEXT'
usage: deploy/install.sh [--with-packages] [--upgrade] [--no-doctor] [--no-capture | --capture] [SOURCE]
       deploy/install.sh --uninstall [--force]

Installs pyswarm on this host, and starts its daemon where systemd runs.

  SOURCE           a clone's directory, a wheel, or a git repository's URL, also URL@BRANCH [the clone this is in]
  --with-packages  install what is missing (Docker Engine, etcd, haproxy, restic, ...) with apt
  --upgrade        replace the pyswarm that is installed; containers and the cluster keep running
  --no-doctor      do not run 'pyswarm doctor' and print the next steps at the end
  --no-capture     leave out scapy (GPL-2.0), which only 'pyswarm network capture' needs; upgrades remember this
  --capture        include scapy again after --no-capture
  --uninstall      leave the swarm, and remove pyswarm and all that it made on this host
  --force          with --uninstall: also where the host is a manager, and the swarm's state may be lost
TEXT
}

say() { printf '%s\n' "$*" >&2; }
fail() {
  say "install.sh: $*"
  exit 1
}
has() { command -v "$1" >/dev/null; }
systemd_runs() { [[ -d /run/systemd/system ]]; }

# --- requirements ---

check_python() {
  python3 -c 'import sys; sys.exit(sys.version_info < (3, 11))' ||
    fail "pyswarm needs Python 3.11 or later, and this host has $(python3 -V): Debian has it from 12 on, Ubuntu from 24.04"
}

# The packages of programs that are missing, each on a line.
missing_packages() {
  # Docker needs apparmor to start containers where the kernel has AppArmor, and ca-certificates to pull images.
  # An engine from a snap has no dockerd in the PATH, and a second one would take its socket.
  has dockerd || [[ -S /var/run/docker.sock ]] || printf '%s\n' docker.io apparmor ca-certificates
  has etcd || echo etcd-server
  has ip || echo iproute2
  has nft || echo nftables
  has iptables || echo iptables
  has setpriv || echo util-linux
  has python3 && python3 -c 'import ensurepip' 2>/dev/null || echo python3-venv
  ! is_url "$1" || has git || echo git
}

# The same for those that only volumes with a size, backups and moves need.
missing_volume_packages() {
  has mkfs.btrfs || echo btrfs-progs
  has mkfs.xfs || echo xfsprogs
  has restic || echo restic
  has rsync || echo rsync
}

# The same for encrypted networks, which need a program only if the kernel has no WireGuard.
missing_wireguard_packages() {
  [[ -d /sys/module/wireguard ]] || modprobe -qn wireguard 2>/dev/null || has wireguard-go || echo wireguard-go
}

# The same for services with a domain.
missing_proxy_packages() {
  has haproxy || echo haproxy
}

# The same for volumes with a synchronous standby. The module is left to the admin where the kernel lacks it: on
# Ubuntu, the package that keeps it across updates brings firmware and another kernel.
missing_drbd_packages() {
  has drbdsetup || echo drbd-utils
  has modinfo || echo kmod
}

# While it is there, Debian's packages start no service.
remove_own_policy() {
  [[ -z $own_policy ]] || rm -f "$own_policy"
  own_policy=''
}

# apt does not wait for the lock of its lists. Other failures are ignored, as an unrelated source may be broken.
update_package_lists() {
  local deadline=$((SECONDS + APT_LOCK_TIMEOUT_S))
  until LC_ALL=C apt-get update -qq >"$scratch/apt" 2>&1; do
    grep -q 'Could not get lock' "$scratch/apt" && ((SECONDS < deadline)) || return 0
    sleep 1
  done
}

install_packages() {
  local policy=/usr/sbin/policy-rc.d units=() refused=() unit done=1
  has apt-get || fail "there is no apt on this host: install the contents of these Debian packages yourself: $*"
  say "installing Debian packages: $*"
  # pyswarm runs an etcd and a haproxy of its own, so the services of these packages stay off. Those that the host
  # had before are left alone.
  [[ " $* " != *' etcd-server '* ]] || units+=(etcd)
  [[ " $* " != *' haproxy '* ]] || units+=(haproxy)
  # Without systemd, as in a chroot, no service can be started, and the installation of packages that try would fail.
  systemd_runs && refused=("${units[@]/%/*}") || refused=('*')
  if [[ ! -e $policy ]] && ((${#refused[@]})); then
    printf '#!/bin/sh\n' >"$policy"
    printf 'case $1 in %s) exit 101 ;; esac\n' "${refused[@]}" >>"$policy"
    chmod +x "$policy"
    own_policy=$policy
  fi
  # Ubuntu's needrestart would restart whatever uses outdated libraries, containerd included.
  export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
  update_package_lists
  apt-get install -y -qq -o DPkg::Lock::Timeout=$APT_LOCK_TIMEOUT_S --no-remove --no-install-recommends "$@" \
    >>"$scratch/apt" 2>&1 </dev/null || done=0
  remove_own_policy
  for unit in "${units[@]}"; do
    ! has systemctl || systemctl disable -q "$unit" 2>/dev/null || true
  done
  if ! ((done)); then
    cat "$scratch/apt" >&2
    fail "apt could not install the packages; its output is above"
  fi
  mkdir -p "$HOME_DIR"
  printf '%s\n' "$@" >>"$PACKAGES"
}

# This is only for an engine that this script has just installed. With live-restore, engine 20.10 forgets the address of
# host-gateway when it restarts.
turn_on_live_restore() {
  [[ ! -e $ENGINE_CONF && ! -L $ENGINE_CONF ]] || return 0
  [[ $(dockerd --version 2>/dev/null) =~ version\ ([0-9]+) ]] && ((BASH_REMATCH[1] >= 26)) || return 0
  say "turning on live-restore in $ENGINE_CONF, so that containers keep running while Docker Engine restarts"
  mkdir -p "${ENGINE_CONF%/*}"
  echo '{"live-restore": true}' >"$ENGINE_CONF"
  ! systemd_runs || systemctl try-reload-or-restart docker ||
    say "Docker Engine did not reload its settings, so live-restore is on from its next start"
}

need_packages() {
  local missing
  mapfile -t missing < <(
    missing_packages "$1"
    ! ((with_packages)) || missing_volume_packages
    ! ((with_packages)) || missing_wireguard_packages
    ! ((with_packages)) || missing_proxy_packages
  )
  if ((${#missing[@]})); then
    ((with_packages)) || fail "these Debian packages are missing: ${missing[*]}
Add --with-packages to have them installed, or run
  apt-get install --no-install-recommends ${missing[*]}"
    install_packages "${missing[@]}"
    [[ " ${missing[*]} " != *' docker.io '* ]] || turn_on_live_restore
  fi
  # Connections over SSH need Docker's client, which docker.io does not contain from Debian 13 on.
  if ((with_packages)) && ! has docker && dpkg -s docker.io &>/dev/null; then
    install_packages docker-cli
  fi
  ! ((with_packages)) || try_drbd_packages
}

# Everything else works without them, so their failure must not stop an installation or an upgrade.
try_drbd_packages() {
  local missing
  mapfile -t missing < <(missing_drbd_packages)
  ((${#missing[@]} == 0)) || (install_packages "${missing[@]}") ||
    say "going on without ${missing[*]}, which only volumes with a synchronous standby need"
}

# --- what runs on this host and in its swarm ---

# Prints the release that is installed, if there is one. After an upgrade of Debian, only its files can tell.
installed_release() {
  local said
  said=$("$BIN_DIR/pyswarmd" --version 2>/dev/null) ||
    said=$(compgen -G "$CURRENT/lib/python3*/site-packages/pyswarm*.dist-info") || return 0
  [[ ! ${said##*/} =~ [0-9]+\.[0-9]+ ]] || echo "${BASH_REMATCH[0]}"
}

# Prints a part of what the running daemon knows of its swarm. $1 is a template.
swarm_info() { timeout 20 "$BIN_DIR/pyswarm" info --format "$1" 2>/dev/null; }

# Prints "NAME runs pyswarm RELEASE" for each node that has last reported a release before the previous one. Fails
# unless this host is a manager that has a leader, as only such a host knows the nodes.
older_nodes() {
  local ask=(timeout 20 "$BIN_DIR/pyswarm") ids name engine plugins number
  [[ $(swarm_info '{{.Swarm.ControlAvailable}}') == true ]] || return
  mapfile -t ids < <("${ask[@]}" node ls -q)
  "${ask[@]}" node inspect "${ids[@]}" --format \
    '{{.Description.Hostname}}|{{.Description.Engine.EngineVersion}}|{{json .Description.Engine}}' |
    while IFS='|' read -r name engine plugins; do
      # Release 0.1 reports no format, and a node that has never connected has not even reported its engine.
      if [[ $plugins =~ \"Name\":\ ?\"format-([0-9]+)\" ]]; then
        number=${BASH_REMATCH[1]}
      elif [[ $engine == [0-9]* ]]; then
        number=1
      else
        continue
      fi
      ((number >= PREVIOUS_FORMAT)) || echo "$name runs pyswarm 0.$number"
    done
} 2>/dev/null

# Prints a line for each manager that is older than the previous release, which has added the method ListTimeline.
# Fails if no manager answers. The installed release lends its libraries and this node's certificate.
older_managers() {
  "$CURRENT/bin/python" -I - "$CERTS" "$(swarm_info '{{json .Swarm.RemoteManagers}}')" "$PREVIOUS_RELEASE" <<'PYTHON'
import asyncio, json, sys, grpc
from pyswarm.common.security.tls import TLSIdentity

async def answers(addr):
    async with TLSIdentity.load(sys.argv[1]).channel(addr) as channel:
        code = await channel.unary_unary("/pyswarm.v1.Control/ListTimeline")(b"", timeout=5).code()
    if code is grpc.StatusCode.UNIMPLEMENTED:
        print(f"the manager at {addr} runs a pyswarm older than {sys.argv[3]}")
    return code not in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)

sys.exit(not any([asyncio.run(answers(manager["Addr"])) for manager in json.loads(sys.argv[2])]))
PYTHON
} 2>/dev/null

# Whether the release $1 is older than the release $2.
is_older() { ! printf '%s\n' "$2" "$1" | sort -C -V; }

check_releases() {
  local release older='' oldest step way='' commands='' verb=Run
  release=$(installed_release)
  if [[ -n $release ]] && is_older "$release" "$PREVIOUS_RELEASE"; then
    # Other nodes may be older still, and then the way begins earlier.
    older=$({ older_nodes || true; echo "$(uname -n) runs pyswarm $release"; } | sort -u)
  elif [[ -n $release && $(swarm_info '{{.Swarm.LocalNodeState}}') != inactive ]]; then
    older=$(older_nodes) || older=$(older_managers) || [[ $release != "$PREVIOUS_RELEASE" ]] ||
      say "cannot check the releases of this host's swarm, as no manager answers: each host has to run $PREVIOUS_RELEASE or later"
  fi
  [[ -n $older ]] || return 0
  # A manager that names no release still needs the previous release.
  oldest=$(sed -n 's/.* runs pyswarm //p' <<<"$older" | sort -V | sed -n 1p)
  for step in "${RELEASES[@]}"; do
    release=${step%:*}
    [[ $release == "$PREVIOUS_RELEASE" ]] || { [[ -n $oldest ]] && is_older "$oldest" "$release"; } || continue
    way+="${way:+ and then to }$release"
    commands+="$verb this in a clone of pyswarm on each host that is older than $release, one host at a time:
  git checkout ${step#*:} && deploy/install.sh --upgrade && git checkout -
"
    verb='Then run'
  done
  fail "nothing was changed, because ${older//$'\n'/, }: upgrade the swarm to $way first.
${commands}Remove such a node with 'pyswarm node rm' if its host is gone for good. Then run this script again."
}

# --- the source of pyswarm ---

is_url() { [[ $1 == *://* ]]; }
is_wheel() { [[ -f $1 && $1 == *.whl ]]; }
is_clone() { [[ -f $1/common/version.py && -f $1/setup.py ]]; }

check_source() {
  is_url "$1" || is_wheel "$1" || is_clone "$1" ||
    fail "$1 is neither a clone of pyswarm, nor a wheel, nor the URL of a git repository"
}

# Sets `package`, which pip is to install, and `mark`, a checksum that tells whether it is installed already.
take_source() {
  local source=$1
  if is_url "$source"; then
    local url=${source#git+} branch=()
    if [[ ${url##*/} == *@* ]]; then
      branch=(--branch "${url##*@}")
      url=${url%@*}
    fi
    git clone -q --depth 1 "${branch[@]}" "$url" "$scratch/clone" || fail "git could not clone $url"
    source=$scratch/clone
    check_source "$source"
  fi
  if is_wheel "$source"; then
    package=$(realpath "$source")
    mark=$(sha256sum <"$package")
  else
    # Built from a copy, because the build would leave files of root's in the user's clone.
    package=$scratch/source
    mkdir "$package"
    tar -c -C "$source" --exclude __pycache__ "${PARTS[@]}" | tar -x -C "$package" --no-same-owner
    mark=$(cd "$package" && find . -type f -print0 | LC_ALL=C sort -z | xargs -0 sha256sum | sha256sum)
  fi
  mark=${mark%% *}
}

# --- installing ---

works() { "$1/bin/pyswarmd" --version && "$1/bin/pyswarm" --version; } >/dev/null

# Prints the versions of the libraries that `package` was tested with.
constraints() {
  if is_wheel "$package"; then
    python3 -I - "$package" <<'PYTHON'
import sys, zipfile
with zipfile.ZipFile(sys.argv[1]) as wheel:
    for name in wheel.namelist():
        if name.endswith("/share/pyswarm/constraints.txt"):
            sys.stdout.buffer.write(wheel.read(name))
PYTHON
  else
    cat "$package/deploy/constraints.txt"
  fi
}

# Prints whether the environment $1 was made with scapy, as 1 or 0. Fails if there is no such environment.
capture_of() { cat "$1/capture" 2>/dev/null; }

# Makes a new environment, and sets `made` to its folder.
build() {
  local wanted=$package
  ((!capture)) || wanted+='[capture]'
  made=$HOME_DIR/$(date -u +%Y%m%d-%H%M%S)
  say "installing Python packages into $made"
  mkdir -p "$made"
  if ! { constraints >"$scratch/constraints.txt" && python3 -m venv "$made" &&
    "$made/bin/python" -m pip install -q --disable-pip-version-check -c "$scratch/constraints.txt" "$wanted" &&
    works "$made"; } >"$scratch/pip" 2>&1; then
    cat "$scratch/pip" >&2
    rm -rf "$made"
    fail "pyswarm could not be installed, for the reason above; nothing else was changed"
  fi
  echo "$capture" >"$made/capture"
}

# Sets `before` to the environment of the last installation that was completed, if there is one that works.
find_installed() {
  local source
  for source in "$HOME_DIR"/[0-9]*/source; do
    if [[ -e $source ]] && works "${source%/*}" 2>/dev/null; then
      before=${source%/*}
    fi
  done
}

check_commands_are_ours() {
  local name
  for name in pyswarm pyswarmd; do
    [[ ! -e $BIN_DIR/$name || $(readlink "$BIN_DIR/$name") == "$CURRENT/bin/$name" ]] ||
      fail "$BIN_DIR/$name was not put there by this script. If it was pip or pipx, run this, and then the script again:
  python3 -m pip uninstall --break-system-packages pyswarm pyswarm-cluster
  PIPX_HOME=/opt/pipx PIPX_BIN_DIR=/usr/local/bin pipx uninstall pyswarm-cluster"
  done
}

check_folder_of_commands() {
  mkdir -p "$BIN_DIR" && [[ -w $BIN_DIR ]] ||
    fail "$BIN_DIR, where pyswarm's commands belong, cannot be written: mount it read-write while this runs"
}

# systemd-networkd reads this at its next start. It is not restarted here, as that could end the user's SSH session.
keep_routing_rules() {
  mkdir -p "${NETWORKD_CONF%/*}" && cat >"$NETWORKD_CONF" <<'TEXT'
# Otherwise systemd-networkd deletes the routing rules of pyswarm's published ports whenever it configures a link.
[Network]
ManageForeignRoutingPolicyRules=no
TEXT
}

# The file is written without needrestart too, which may be installed later.
prevent_automatic_restarts() {
  mkdir -p "${NEEDRESTART_CONF%/*}" && cat >"$NEEDRESTART_CONF" <<'TEXT'
# Otherwise an automatic update of a library restarts pyswarm on all hosts on the same day. That interrupts backups, and
# locks every manager of a swarm with autolock.
$nrconf{override_rc}{qr(^pyswarm)} = 0;
TEXT
}

# Puts the environment $1 to use. Fails if its daemon does not start. (Callers use `if`, so Bash does not stop at other
# failures in here.)
switch_to() {
  local name shell folder line
  ln -sfn "$1" "$CURRENT.new" && mv -T "$CURRENT.new" "$CURRENT" || return
  for name in pyswarm pyswarmd; do
    ln -sfn "$CURRENT/bin/$name" "$BIN_DIR/$name" || return
  done
  for line in "${COMPLETIONS[@]}"; do
    read -r shell folder name <<<"$line"
    mkdir -p "$folder"
    _PYSWARM_COMPLETE=${shell}_source "$BIN_DIR/pyswarm" >"$folder/$name"
  done
  has systemctl || return 0
  keep_routing_rules && prevent_automatic_restarts || return
  install -m 644 "$1"/lib/systemd/system/* "$UNIT_DIR/" && systemctl enable -q pyswarmd || return
  # An upgrade leaves the timer as it is, because an operator may have disabled it.
  [[ -n $before ]] || systemctl enable -q "$TIMER"
  systemd_runs || return 0
  systemctl daemon-reload && systemctl restart pyswarmd || return
  [[ -n $before ]] || systemctl start "$TIMER"
}

# Whether the environment `before` can still read this host's data after a new daemon has run. A manager may store the
# new format before its daemon is ready, if no other manager runs the previous release.
can_go_back() {
  [[ $("$before/bin/pyswarmd" --version) == *" $PREVIOUS_RELEASE."* ]] || return 0
  case $(swarm_info '{{.Swarm.LocalNodeState}}'):$(swarm_info '{{.Swarm.ControlAvailable}}') in
    inactive:* | active:false) return 0 ;;
    *) (($(count_previous_managers) > 1)) ;;
  esac
}

# Prints how many managers have last reported the previous release, or 0 if this host cannot ask.
count_previous_managers() {
  local ask=(timeout 20 "$BIN_DIR/pyswarm") ids
  mapfile -t ids < <("${ask[@]}" node ls -q --filter role=manager)
  "${ask[@]}" node inspect "${ids[@]}" --format '{{json .Description.Engine}}' | grep -c "\"format-$PREVIOUS_FORMAT\"" || true
} 2>/dev/null

install_pyswarm() {
  local before='' made='' old back=1 stays=0
  check_source "$1"
  check_releases
  check_commands_are_ours
  check_folder_of_commands
  ! has python3 || check_python
  need_packages "$1"
  check_python
  take_source "$1"
  find_installed
  : "${capture:=$(capture_of "$CURRENT" || echo 1)}"
  if [[ -n $before ]]; then
    if [[ $(readlink "$CURRENT") == "$before" && $(<"$before/source") == "$mark" && $(capture_of "$before") == "$capture" ]]; then
      say "$(pyswarmd --version) is installed already; nothing was changed."
      return
    fi
    ((upgrade)) ||
      fail "$("$before/bin/pyswarmd" --version) is installed, from another source or with other options: add --upgrade to replace it"
  fi
  build
  [[ -z $before ]] || can_go_back || stays=1
  if ! switch_to "$made"; then
    [[ -n $before ]] || fail "pyswarmd does not start: 'journalctl -u pyswarmd' says why. Then run this again"
    ((!stays)) || fail "the new pyswarmd does not start: 'journalctl -u pyswarmd' says why. Then run this again.
Release $PREVIOUS_RELEASE was not put back, because the swarm's last manager may already have stored data that $PREVIOUS_RELEASE cannot read."
    switch_to "$before" || back=0
    rm -rf "$made"
    ((back)) || fail "neither the new pyswarmd starts nor the earlier one, which is in its place again: \
'journalctl -u pyswarmd' says why. Until one runs, this host's tasks are started elsewhere"
    fail "the new pyswarmd does not start, and the earlier one is back: 'journalctl -u pyswarmd' says why"
  fi
  # Whoever runs this script after it was interrupted before this line has the installation done again.
  echo "$mark" >"$made/source"
  for old in "$HOME_DIR"/*/; do
    old=${old%/}
    [[ -L $old || $old == "$made" ]] || is_in_use "$old" || rm -rf "$old"
  done
  say_what_next "$before"
}

# Whether the running daemon is from the environment $1, which it needs to start its children.
is_in_use() { [[ -e $PID_FILE ]] && grep -qsaF "$1/" "/proc/$(<"$PID_FILE")/cmdline"; }

say_what_next() {
  say "$(pyswarmd --version) is installed."
  if systemd_runs; then
    say "pyswarmd runs, and starts with the host."
  elif [[ -n $1 ]] && is_in_use "$1"; then
    say "There is no systemd here: end process $(<"$PID_FILE"), the earlier pyswarmd, and start the new one."
    return
  else
    say "There is no systemd here: start the daemon yourself, as root, with 'pyswarmd &'."
  fi
  ((doctor)) || return 0
  say
  pyswarm doctor >&2 || true # problems that it reports do not make the installation fail
  [[ -n $1 ]] || say "
Next, on the first host of a cluster:
  pyswarm swarm init
and on each other host the command that this prints on the first:
  pyswarm swarm join-token manager"
}

# --- removing ---

leaves_traces() {
  [[ -e /var/lib/pyswarm || -e /run/pyswarm || -e /sys/class/net/pswgw || -e /sys/class/net/pswin ]]
}

stop_daemon() {
  if systemd_runs; then
    systemctl stop pyswarmd pyswarm-isolation pyswarm-ruleset pyswarm-shutdown "$TIMER" 2>/dev/null || true
  elif [[ -e $PID_FILE ]] && grep -qsa pyswarmd "/proc/$(<"$PID_FILE")/cmdline"; then
    local pid
    pid=$(<"$PID_FILE")
    kill "$pid"
    while [[ -e /proc/$pid ]]; do sleep 0.1; done
  fi
}

uninstall_pyswarm() {
  local made='' state line folder name unit forced=()
  ((!force)) || forced=(--force)
  if [[ -e $CURRENT ]] && works "$CURRENT" 2>/dev/null; then
    made=$CURRENT
  elif leaves_traces; then
    say "pyswarm's program is gone, but what it made is still here: installing it once more to remove that"
    check_source "$1"
    need_packages "$1"
    check_python
    take_source "$1"
    build
  fi
  if [[ -n $made ]]; then
    state=$("$made/bin/pyswarm" info --format '{{.Swarm.LocalNodeState}}' 2>/dev/null) || state=''
    if [[ -n $state && $state != inactive ]]; then
      "$made/bin/pyswarm" swarm leave "${forced[@]}" || fail "this host did not leave its swarm; add --force to make it leave"
    fi
    stop_daemon
    "$made/bin/pyswarmd" --clean "${forced[@]}" || fail "pyswarm is not removed until this succeeds"
    ! has systemctl || systemctl disable -q pyswarmd "$TIMER" 2>/dev/null || true
    for unit in "$made"/lib/systemd/system/*; do
      rm -rf "${UNIT_DIR:?}/${unit##*/}"{,.d}
    done
  fi
  for line in "${COMPLETIONS[@]}"; do
    read -r _ folder name <<<"$line"
    rm -f "$folder/$name"
    rmdir --ignore-fail-on-non-empty "$folder" "${folder%/*}" 2>/dev/null || true
  done
  rm -f "$BIN_DIR"/pyswarm{,d} "$NETWORKD_CONF" "$NEEDRESTART_CONF"
  rmdir --ignore-fail-on-non-empty "${NETWORKD_CONF%/*}" 2>/dev/null || true
  has needrestart || rmdir "${NEEDRESTART_CONF%/*}" "${NEEDRESTART_CONF%/*/*}" 2>/dev/null || true
  [[ ! -s $PACKAGES ]] || say "These Debian packages came with pyswarm. If nothing else needs them:
  apt-get purge --autoremove $(sort -u "$PACKAGES" | tr '\n' ' ')"
  rm -rf "$HOME_DIR" /etc/pyswarm
  ! systemd_runs || systemctl daemon-reload
  say "pyswarm is removed from this host."
  [[ ! -e $BACKUPS ]] || say "Backups of the swarm stay in $BACKUPS."
  [[ ! -e /var/lib/pyswarm-volumes ]] || say "Volumes with a size, and backups of volumes, stay in /var/lib/pyswarm-volumes."
  ! compgen -G '/var/lib/docker/pyswarm/*/*' >/dev/null ||
    say "Deleted volumes, and copies that were set aside, stay in /var/lib/docker/pyswarm."
}

with_packages=0 upgrade=0 doctor=1 uninstall=0 force=0 capture='' source=''
while (($#)); do
  case $1 in
    --with-packages) with_packages=1 ;;
    --upgrade) upgrade=1 ;;
    --no-doctor) doctor=0 ;;
    --capture) capture=1 ;;
    --no-capture) capture=0 ;;
    --uninstall) uninstall=1 ;;
    --force) force=1 ;;
    -h | --help)
      usage
      exit
      ;;
    -*) fail "there is no option $1; see --help" ;;
    *)
      [[ -z $source ]] || fail "there can be one SOURCE only; see --help"
      source=$1
      ;;
  esac
  shift
done
: "${source:=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd)}"

[[ $(id -u) == 0 ]] || fail "only root can do that: use sudo"
# `su` may keep a PATH without the folders of root's programs.
PATH=$PATH:/usr/local/sbin:/usr/sbin:/sbin
umask 022
unset PYTHONPATH PYTHONHOME
scratch=$(mktemp -d)
own_policy=''
trap 'rm -rf "$scratch"; remove_own_policy' EXIT
if ((uninstall)); then
  uninstall_pyswarm "$source"
else
  install_pyswarm "$source"
fi

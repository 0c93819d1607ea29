#!/usr/bin/env bash
# Installs what is needed and missing: programs through apt, which may remove nothing, and Python packages into .venv.
#   setup.sh python                 only .venv, which needs neither root nor apt
#   setup.sh site                   .venv with the generator of the manual's site, and python3-venv if .venv needs it
#   setup.sh demo                   only what the demo runs
#   setup.sh box                    only the programs that make the Vagrant lab's box
#   setup.sh [tests]                what `make test` needs
#   setup.sh GROUP...               the same, and these further groups of the table below
#   setup.sh GROUP... -- COMMAND    also runs the command, and withholds from it what only other groups install
set -euo pipefail
cd "$(dirname "$0")/.."
callers_path=$PATH
PATH=$PWD/.lab/bin:$PATH:/usr/local/sbin:/usr/sbin:/sbin

# Each is PACKAGE or PACKAGE:PROGRAM. A program counts wherever it came from, as dockerd does from Docker CE.
for_box=(mmdebstrap debian-archive-keyring genimage e2fsprogs:mke2fs qemu-utils:qemu-img)
for_demo=(docker.io:dockerd etcd-server:etcd etcd-client:etcdctl iproute2:ip nftables:nft iptables busybox-static tcpdump
  curl util-linux:nsenter haproxy python3-venv)
for_tests=("${for_demo[@]}" procps:ps e2fsprogs:mkfs.ext4 docker-registry openssl openssh-client:ssh openssh-server:sshd
  btrfs-progs:mkfs.btrfs xfsprogs:mkfs.xfs restic rsync wireguard-go pebble prometheus prometheus-alertmanager
  bind9:named bind9-dnsutils:nsupdate)
# What only some of the slower targets need. The Makefile names the groups of each target.
declare -A groups=(
  [arm]='qemu-system-arm:qemu-system-aarch64 ipxe-qemu kmod:depmod'
  [browser]=chromium
  [debian]=mmdebstrap
  [dnsmasq]=dnsmasq-base:dnsmasq
  [emulator]=qemu-system-x86:qemu-system-x86_64
  [iperf]=iperf3
  [kernel]='bc bison build-essential flex'
  [libvirt]='vagrant-libvirt libvirt-daemon:libvirtd libvirt-daemon-driver-qemu dnsmasq-base libfaketime'
  [nginx]='nginx nghttp2-client:h2load'
  [pipx]=pipx
  [psql]=postgresql-client:psql
  [vagrant]=vagrant
  [wg]=wireguard-tools:wg
)
# The modules of the extras `site` and `e2e` in pyproject.toml, which the group `browser` installs.
e2e_modules=(playwright socketio zensical)
# The service of each package that tests run as a program. It would start at the next boot.
declare -A services=([bind9]=named [docker.io]=docker [docker-registry]=docker-registry [etcd-server]=etcd [haproxy]=haproxy
  [nginx]=nginx [openssh-server]=ssh [prometheus]=prometheus [prometheus-alertmanager]=prometheus-alertmanager)

fail() {
  printf '%s\n' "$@" >&2
  exit 1
}
has() { command -v "$1" >/dev/null; }
is_installed() { [[ $(dpkg-query -W -f='${db:Status-Status}' "$1" 2>/dev/null) == installed ]]; }

# The release in .python-version comes first. A fresh Debian has only the system's Python, which its hosts run too.
find_python() {
  local python
  for python in "python$(<.python-version)" /usr/bin/python3 python3; do
    if "$python" -c 'import ensurepip, sys; sys.exit(sys.version_info < (3, 11))' 2>/dev/null; then
      echo "$python"
      return
    fi
  done
  return 1
}

is_there() {
  case $1 in
    busybox-static) has busybox && ! grep -qa /ld-linux <(head -c 4096 "$(command -v busybox)") ;;
    python3-venv) is_installed "$1" || { ! has apt-get && find_python >/dev/null; } ;;
    *) has "${1#*:}" || is_installed "${1%:*}" ;;
  esac
}

apt_get() {
  DEBIAN_FRONTEND=noninteractive apt-get -qq "$@" >"$scratch/log" 2>&1 </dev/null ||
    fail "$(<"$scratch/log")" "'apt-get $*' failed, for the reason above. No package was removed."
}

# It conflicts with the package busybox, which most machines have for their initramfs.
unpack_static_busybox() {
  (cd "$scratch" && apt_get download busybox-static && dpkg-deb -x busybox-static_*.deb unpacked)
  install -D "$(find "$scratch/unpacked" -type f -path '*/bin/busybox')" .lab/bin/busybox
}

install_programs() {
  local each missing=() packages=() policy=/usr/sbin/policy-rc.d
  for each in "$@"; do
    is_there "$each" || missing+=("${each%:*}")
  done
  [[ $* != *docker.io* ]] || has docker || missing+=(docker-cli)
  ((${#missing[@]})) || return 0
  has apt-get || fail "there is no apt here: install the programs of these Debian packages yourself: ${missing[*]}"
  [[ $(id -u) == 0 ]] || fail "these Debian packages are missing: ${missing[*]}" "run this again as root"
  echo "installing: ${missing[*]}" >&2
  apt_get update
  for each in "${missing[@]}"; do
    if [[ $each == busybox-static ]] && is_installed busybox; then
      unpack_static_busybox
    elif [[ $each == docker-cli && $(apt-cache show docker-cli 2>/dev/null) != *Version:* ]]; then
      packages+=(docker.io) # which contains the client before Debian 13
    else
      packages+=("$each")
    fi
  done
  ((${#packages[@]})) || return 0
  # The lab starts engines, etcd, proxies and registries of its own; Debian's units must not start others on this machine.
  if [[ ! -e $policy ]]; then
    own_policy=$policy
    printf '#!/bin/sh\nexit 101\n' >"$policy"
    chmod +x "$policy"
  fi
  apt_get install -y --no-remove --no-install-recommends "${packages[@]}"
  for each in "${missing[@]}"; do
    [[ ! -v services[$each] ]] || update-rc.d "${services[$each]}" disable
  done
}

# $1 is what pip is to install. An environment with more extras than that serves too.
install_libraries() {
  local stamp=.venv/.installed sources python
  sources=$(cksum .python-version pyproject.toml setup.py common/version.py deploy/constraints.txt)
  case $(cat "$stamp" 2>/dev/null) in
    "$sources ${1%]}"*) return ;;
    "$sources "*) ;;
    *)
      python=$(find_python) || fail "this needs Python 3.11 or later with its module venv, Debian's python3-venv"
      "$python" -m venv --clear .venv
      ;;
  esac
  echo "installing the Python packages into .venv" >&2
  .venv/bin/python -m pip install -q --disable-pip-version-check --constraint deploy/constraints.txt -e "$1"
  echo "$sources $1" >"$stamp"
}

# Puts a stand-in that fails in front of each program and module that the chosen groups lack. A test that needs one of
# them then fails on every machine, and not only on one where no other target has installed it.
withhold_other_groups() {
  local folder group entry module
  folder=$PWD/.lab/withheld/$(IFS=+ && echo "${chosen[*]}")
  rm -rf "$folder"
  mkdir -p "$folder"
  for group in "${!groups[@]}"; do
    [[ " ${chosen[*]} " != *" $group "* ]] || continue
    for entry in ${groups[$group]}; do
      printf '#!/bin/sh\necho "%s" >&2\nexit 127\n' "this make target does not install ${entry#*:}" >"$folder/${entry#*:}"
      chmod +x "$folder/${entry#*:}"
    done
  done
  if [[ $libraries != *e2e* ]]; then
    for module in "${e2e_modules[@]}"; do
      echo "raise ImportError('this make target does not install $module')" >"$folder/$module.py"
    done
  fi
  export PATH=$folder:$callers_path PYTHONPATH=$folder${PYTHONPATH:+:$PYTHONPATH}
}

chosen=()
while (($#)) && [[ $1 != -- ]]; do
  chosen+=("$1")
  shift
done
((${#chosen[@]})) || chosen=(tests)
programs=("${for_tests[@]}")
libraries='.[dev]'
case ${chosen[*]} in
  tests) ;;
  python) programs=() ;;
  site)
    programs=() libraries='.[dev,site]'
    find_python >/dev/null || programs=(python3-venv)
    ;;
  box) programs=("${for_box[@]}") libraries='' ;;
  demo) programs=("${for_demo[@]}") libraries=. ;;
  *)
    for group in "${chosen[@]}"; do
      [[ -v groups[$group] ]] || fail "setup.sh: choose tests, python, site, demo or box, or some of these groups: ${!groups[*]}"
      read -ra entries <<<"${groups[$group]}"
      programs+=("${entries[@]}")
      [[ $group != browser ]] || libraries='.[dev,site,e2e]'
    done
    ;;
esac
scratch=$(mktemp -d)
own_policy=''
clean_up() { rm -rf "$scratch" ${own_policy:+"$own_policy"}; }
trap clean_up EXIT
((${#programs[@]} == 0)) || install_programs "${programs[@]}"
[[ -z $libraries ]] || install_libraries "$libraries"
if (($# > 1)); then
  clean_up # exec runs no trap
  withhold_other_groups
  exec "${@:2}"
fi

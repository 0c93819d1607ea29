#!/usr/bin/env bash
# Installs pyswarm on this machine and makes it a member of the lab's cluster. Run again, it changes nothing.
#   provision.sh manager|worker ADDRESS MANAGER...
# ADDRESS is this machine's in the network that the machines share, MANAGER... those of all managers.
# With PYSWARM_MONITORING=off, the first manager does not run the monitoring stack.
set -euo pipefail
cd "$(dirname "$0")"
role=$1 address=$2 managers=("${@:3}")

# Joins by the first other manager that answers. Fails if there is none, or no token from an earlier machine.
join() {
  local manager
  [[ -e tokens/$role ]] || return 1
  for manager in "${managers[@]}"; do
    if [[ $manager != "$address" ]] && timeout 3 bash -c "</dev/tcp/$manager/2377" 2>/dev/null; then
      pyswarm swarm join --advertise-addr "$address" --token "$(<"tokens/$role")" "$manager:2377"
      return
    fi
  done
  return 1
}

# Prints whether this machine is in a swarm. On a slow machine, a daemon that has just started may not answer in time.
swarm_state() {
  local deadline=$((SECONDS + 300))
  until pyswarm info --format '{{.Swarm.LocalNodeState}}'; do
    ((SECONDS < deadline)) || return 1
    sleep 1
  done
}

# With a token, the metrics port serves the metrics of services and nodes too.
require_metrics_token() {
  local config=/etc/pyswarm/pyswarmd.toml file=/etc/pyswarm/metrics-token
  # The daemon reads the file for each request, and the setting only when it starts.
  install -D -m 600 tokens/metrics "$file"
  grep -qs '^metrics-token-file' "$config" && return
  echo "metrics-token-file = \"$file\"" >>"$config"
  systemctl restart pyswarmd
}

bash ../deploy/install.sh --with-packages --upgrade

if [[ $address == "${managers[0]}" ]]; then
  # The Vagrantfile copies this folder's files to the other machines.
  mkdir -p -m 700 tokens
  [[ -e tokens/metrics ]] || od -An -N32 -tx1 /dev/urandom | tr -d ' \n' >tokens/metrics
fi
[[ ! -e tokens/metrics ]] || require_metrics_token

state=$(swarm_state)
if [[ $state == inactive ]] && ! join; then
  if [[ $address != "${managers[0]}" ]]; then
    echo "no manager could be joined: start ${managers[0]}, the first machine, before this one" >&2
    exit 1
  fi
  pyswarm swarm init --advertise-addr "$address"
fi

if [[ $address == "${managers[0]}" ]]; then
  for kind in manager worker; do
    pyswarm swarm join-token --quiet "$kind" >"tokens/$kind"
  done
  pyswarm stack deploy --compose-file stack.yml sample
  if [[ ${PYSWARM_MONITORING:-on} == on ]]; then
    MONITORING_HOST=$(uname -n) GRAFANA_ADDRESS=$address \
      METRICS_TOKEN_FILE=$PWD/tokens/metrics GRAFANA_PASSWORD_FILE=$PWD/tokens/grafana \
      pyswarm compose --file ../deploy/monitoring/compose.yaml up --detach
  elif [[ -e tokens/grafana && -n $(pyswarm stack services --quiet monitoring 2>/dev/null) ]]; then
    pyswarm compose --project-name monitoring down
  fi
fi

"""The facts about a host that provisioning reads over SSH, the script that reports them, and its parser. Pure."""

from __future__ import annotations

import base64
import json
import tomllib
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from pyswarm.cli.shared.input_files import with_line_feeds
from pyswarm.common.network.host_addresses import HostAddress, candidates, ip_objects, is_local
from pyswarm.common.system.text_files import text_of

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmInfo

CONFIG_FILE = "/etc/pyswarm/pyswarmd.toml"
METRICS_TOKEN_SETTING = "metrics-token-file"  # noqa: S105 - a name
#: The lock file that is held while install.sh runs. The script continues to run when the client is interrupted.
INSTALL_LOCK = "/run/lock/pyswarm-install"
#: The shell script that prints a host's facts as ``NAME=VALUE`` lines. It changes nothing, and needs only what a
#: minimal Debian has.
PROBE = f"""
set +e
exec 2>/dev/null
fact() {{ printf '%s=%s\\n' "$1" "$2"; }}
if [ -e {INSTALL_LOCK} ] && ! flock -n {INSTALL_LOCK} true; then
  echo "waiting for an installation that is still running"
  flock {INSTALL_LOCK} true
fi
(. /etc/os-release && fact system "$ID" && fact system_version "$VERSION_ID")
fact hostname "$(uname -n)"
fact architecture "$(uname -m)"
[ ! -d /run/systemd/system ] || fact systemd
[ -d /sys/module/wireguard ] || modprobe -qn wireguard || [ -c /dev/net/tun ] && fact wireguard
fact links "$(ip -j -4 addr show up)"
fact docker_swarm "$(timeout 20 docker -H unix:///var/run/docker.sock info -f '{{{{.Swarm.LocalNodeState}}}}')"
fact daemon_path "$(readlink /usr/local/bin/pyswarmd || ls /usr/local/bin/pyswarmd || command -v pyswarmd)"
fact release "$(pyswarmd --version)"
fact checksum "$(cat /opt/pyswarm/current/source)"
[ ! -e /var/lib/pyswarm/node.msgpack ] || fact member
for attempt in $(seq 20); do
  info=$(timeout 60 pyswarm info --format '{{{{json .Swarm}}}}')
  case $info in *'"pending"'*) sleep 1 ;; *) break ;; esac
done
fact info "$info"
fact config "$(base64 -w0 {CONFIG_FILE})"
fact ssh_port "$(sshd -T | sed -n 's/^port //p' | head -n 1)"
fact host_keys "$(cut -d' ' -f2 /etc/ssh/ssh_host_*_key.pub | tr '\\n' ' ')"
"""


def _no_swarm() -> SwarmInfo:
    return {}


@dataclass(frozen=True, kw_only=True)
class ServerFacts:
    """What a shell script (``PROBE``) has found on a host over SSH: its operating system, its addresses, its
    installation of pyswarm and its swarm.

    ``name`` is the host's SSH destination. A string is empty for something that the host does not have.
    """

    name: str
    hostname: str = ""
    system: str = ""
    system_version: str = ""
    architecture: str = ""
    has_systemd: bool = False
    #: Whether the kernel has WireGuard, or what wireguard-go needs.
    can_encrypt: bool = False
    addresses: tuple[HostAddress, ...] = ()
    #: The IPv4 addresses to which the client's ssh connects. Empty if they are not known, as with a jump host.
    ssh_addrs: tuple[str, ...] = ()
    host_keys: frozenset[str] = frozenset()
    ssh_port: int = 22
    docker_swarm_state: str = ""
    #: Where the command pyswarmd is, or what it links to.
    daemon_path: str = ""
    release: str = ""
    #: The checksum of the source from which install.sh last completed an installation.
    checksum: str = ""
    has_membership_file: bool = False
    #: ``Swarm`` in the daemon's ``/info``; empty if it does not respond.
    swarm: SwarmInfo = field(default_factory=_no_swarm)
    config: bytes = b""

    @property
    def node_id(self) -> str:
        """The host's ID in its swarm. Empty if it is in none, or if its daemon does not respond."""
        return self.swarm.get("NodeID", "")

    @property
    def is_member(self) -> bool:
        """Whether the host is in a swarm, also while its daemon is stopped."""
        return self.swarm["LocalNodeState"] != "inactive" if self.swarm else self.has_membership_file

    @property
    def addrs(self) -> list[str]:
        """The host's IPv4 addresses that other hosts might reach, without the names of their interfaces."""
        return [address.addr for address in self.addresses]

    @property
    def translated_addr(self) -> str:
        """The address at which this client's ssh reaches the host through NAT. Empty if ssh connects to one of the
        host's own addresses or to a loopback or link-local address, or if the address is not known, as with a jump
        host.
        """
        if set(self.ssh_addrs) & set(self.addrs):
            return ""
        return next((addr for addr in self.ssh_addrs if not is_local(addr)), "")

    @property
    def configured_addr(self) -> str:
        """The setting ``advertise-addr`` in the configuration file of the host's daemon: an address or an
        interface, or "".
        """
        return str(self.settings().get("advertise-addr", ""))

    @property
    def metrics_token_file(self) -> str:
        """The path of the file with the token that protects the host's Prometheus metrics, or "" if its
        configuration names none.
        """
        return str(self.settings().get(METRICS_TOKEN_SETTING, ""))

    def has(self, checksum: str) -> bool:
        """Returns whether the pyswarm wheel with this checksum is installed on the host, and ``pyswarmd
        --version`` still works.

        An installation can stop working because an upgrade of Debian replaces its Python.
        """
        return self.checksum == checksum and bool(self.release)

    def settings(self) -> dict[str, Any]:
        """Returns the parsed configuration file of the host's daemon. Raises ValueError if it is not valid
        TOML.
        """
        return parse_config(self.config)


def parse_config(content: bytes) -> dict[str, Any]:
    """Parses the daemon's TOML configuration file, as the daemon does. Raises ValueError."""
    return tomllib.loads(with_line_feeds(text_of(content)))


def parse_facts(name: str, lines: Iterable[str]) -> ServerFacts:
    """Parses the ``NAME=VALUE`` lines that the shell script ``PROBE`` has printed on a host into a description of
    its system, addresses and pyswarm installation. ``name`` is the host's SSH destination.
    """
    values = dict(line.partition("=")[::2] for line in lines)
    return ServerFacts(
        name=name,
        hostname=values.get("hostname", ""),
        system=values.get("system", ""),
        system_version=values.get("system_version", ""),
        architecture=values.get("architecture", ""),
        has_systemd="systemd" in values,
        can_encrypt="wireguard" in values,
        addresses=candidates(ip_objects(values.get("links", ""))),
        host_keys=frozenset(values.get("host_keys", "").split()),
        ssh_port=int(values.get("ssh_port") or 22),
        docker_swarm_state=values.get("docker_swarm", ""),
        daemon_path=values.get("daemon_path", ""),
        release=values.get("release", "").removeprefix("pyswarmd "),
        checksum=values.get("checksum", ""),
        has_membership_file="member" in values,
        swarm=json.loads(values.get("info") or "{}"),
        config=base64.b64decode(values.get("config", "")),
    )

"""Finds the reasons why pyswarm cannot be installed on a host, why a host cannot join a swarm, or why a node is
not healthy. Pure.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from pyswarm.cli.provision.facts import CONFIG_FILE, ServerFacts
from pyswarm.common.compatibility import previous_release
from pyswarm.common.docker.labels import SSH_LABEL
from pyswarm.common.docker.swarm_mode import SWARM_MODE_ADVICE
from pyswarm.common.text import abridged, is_hostname, version_numbers
from pyswarm.common.version import VERSION

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Swarm, SwarmInfo
    from pyswarm.common.types.netcheck import NetworkCheck


#: The label of a swarm that ``swarm create`` has made. It tells a repeated ``swarm create`` from a command that
#: names a host of another swarm by mistake.
CREATED_LABEL = "pyswarm.created-over-ssh"
#: The oldest supported version of each system. These are the first versions with long-term support that have
#: Python 3.11 or later.
_OLDEST_SYSTEMS = {"debian": (12,), "ubuntu": (24, 4)}
_ARCHITECTURES = ("x86_64", "aarch64")
_OWN_DAEMON_PATH = "/opt/pyswarm/current/bin/pyswarmd"


def is_newer(release: str) -> bool:
    """Returns whether a release is newer than this client."""
    return version_numbers(release) > version_numbers(VERSION)


def is_too_old(release: str) -> bool:
    """Returns whether a release is older than the previous release. False for an empty text."""
    return bool(release) and version_numbers(release) < version_numbers(previous_release.VERSION)


def install_problems(host: ServerFacts) -> Iterator[str]:
    """Yields the reasons that the host's facts show why this client's release cannot be installed there. For an
    unsupported operating system, that is the only reason.
    """
    oldest = _OLDEST_SYSTEMS.get(host.system)
    # Debian's testing has no version.
    if oldest is None or (version_numbers(host.system_version) or oldest) < oldest:
        system = f"{host.system} {host.system_version}".strip() or "its system"
        yield f"{system} is not supported: use Debian 12 or later, or Ubuntu 24.04 or later"
        return
    if host.architecture not in _ARCHITECTURES:
        yield f"the architecture {host.architecture} is not supported: use x86-64 or 64-bit Arm"
    if not host.has_systemd:
        yield "systemd does not run there: install and start pyswarm by hand"
    if host.daemon_path not in ("", _OWN_DAEMON_PATH):
        yield f"{host.daemon_path} was not installed by install.sh: uninstall it first, with pip or pipx"
    if is_newer(host.release):
        yield f"it has pyswarm {host.release}, and this client is {VERSION}: upgrade the client"
    # A member gets other advice, from ``refuse_older_nodes``.
    if is_too_old(host.release) and not host.is_member:
        yield f"it has pyswarm {host.release}: run 'deploy/install.sh --uninstall' there first, in a clone"
    yield from config_problems(host)


def config_problems(host: ServerFacts) -> Iterator[str]:
    """Yields a message if the daemon's configuration file on the host cannot be parsed as TOML. The settings in
    the file are not checked.
    """
    try:
        host.settings()
    except ValueError as exc:
        yield f"{CONFIG_FILE} is invalid: {exc}"


def join_problems(host: ServerFacts, others: Sequence[ServerFacts], nodes: Sequence[Node]) -> Iterator[str]:
    """Yields reasons why the host cannot be in the swarm that has ``nodes``, such as its membership in another
    swarm or a duplicate hostname. Encryption, the advertised address and ports are not checked here.

    ``others`` are further hosts of the same command, with which the host must not share its hostname.
    """
    if host.node_id in {node["ID"] for node in nodes}:
        yield from config_problems(host)
    else:
        yield from _newcomer_problems(host, nodes)
    for other in others:
        if other.hostname == host.hostname and other.addresses == host.addresses:
            yield f"it is the same host as {other.name}: name it once"
        elif other.hostname == host.hostname:
            yield _same_hostname(host, other.name)


def _newcomer_problems(host: ServerFacts, nodes: Sequence[Node]) -> Iterator[str]:
    """Yields reasons why a host that is not yet a node of this swarm cannot get pyswarm installed and join the
    swarm. If the host is in a swarm or is joining one, that is the only reason.
    """
    if host.is_member and not host.swarm:
        yield "it is in a swarm, and pyswarmd does not respond: 'journalctl -u pyswarmd' there says why"
        return
    if host.swarm.get("LocalNodeState") == "pending":
        yield "it is joining a swarm: try again in a minute"
        return
    if host.is_member:
        yield "it is in another swarm: run 'pyswarm swarm leave' there, or extend that with 'pyswarm node add'"
        return
    yield from install_problems(host)
    if host.docker_swarm_state not in ("", "inactive"):
        yield f"its engine is in Docker's swarm mode: {SWARM_MODE_ADVICE}"
    if not host.addresses:
        yield "'ip addr' shows no IPv4 address that other hosts could reach"
    if not is_hostname(host.hostname):
        yield f"its hostname \"{host.hostname}\" is invalid: change it with 'hostnamectl hostname NAME'"
    # A host that replaces a lost one often has its name.
    for node in nodes:
        is_ready = node["Status"]["State"] == "ready"
        if is_ready and node["Description"]["Hostname"] == host.hostname:
            yield _same_hostname(host, f"the node {node['ID']}")


def _same_hostname(host: ServerFacts, other: str) -> str:
    return f"{other} has the same hostname, {host.hostname}: change one with 'hostnamectl hostname NAME'"


def encryption_problems(host: ServerFacts) -> Iterator[str]:
    """Yields the reason why the host cannot join an encrypted swarm, if its kernel cannot run WireGuard."""
    if not host.can_encrypt:
        yield "its kernel has neither WireGuard nor /dev/net/tun: use another, or a swarm with --encrypted=false"


def is_encrypted(swarm: Swarm) -> bool:
    """Returns whether a swarm encrypts all its networks."""
    return bool((swarm["Spec"].get("Pyswarm") or {}).get("Encrypted"))


def advertise_problems(host: ServerFacts, wanted: str) -> Iterator[str]:
    """Yields the reason why the host cannot advertise ``wanted``, the address or interface that the user has
    given, if any.
    """
    name = wanted.partition(":")[0]
    if name and name == host.translated_addr:
        yield (
            f"{name} is on none of its interfaces (NAT), so it cannot be advertised: omit --advertise-addr. "
            f"The swarm then uses the hosts' private network, and still shows {name} to clients. Managers without "
            "a common network are not supported"
        )
    elif name and not any(name in (address.addr, address.interface) for address in host.addresses):
        known = ", ".join(f"{address.addr} ({address.interface})" for address in host.addresses)
        yield f'--advertise-addr "{wanted}" is not one of its addresses or interfaces: {known}'


def node_of(host: ServerFacts, nodes: Sequence[Node]) -> Node | None:
    """Returns the host's node among ``nodes``, or None.

    The node is found by its ID. While the host's daemon does not respond, it is found by its hostname and address.
    """
    for node in nodes:
        is_alike = node["Description"]["Hostname"] == host.hostname and node["Status"]["Addr"] in host.addrs
        if node["ID"] == host.node_id or (host.is_member and not host.swarm and is_alike):
            return node
    return None


def is_resumable(swarm: Swarm, nodes: Sequence[Node], hosts: Sequence[ServerFacts]) -> bool:
    """Returns whether a repeated ``swarm create`` may continue with this swarm: a label shows that ``swarm
    create`` has made the swarm, and all its nodes are among these hosts.
    """
    ids, addrs = {host.node_id for host in hosts}, {addr for host in hosts for addr in host.addrs}
    # An interrupted join can leave a node that its host does not know.
    are_named = all(node["ID"] in ids or node["Status"]["Addr"] in addrs for node in nodes)
    return CREATED_LABEL in (swarm["Spec"].get("Labels") or {}) and are_named


def why_unhealthy(node: Node) -> str:
    """Returns why the managers do not consider a node healthy, or an empty text if they do."""
    status, manager = node["Status"], node.get("ManagerStatus") or {}
    if status["State"] != "ready":
        return f"the node is {status['State']}"
    if status.get("Message"):
        return str(status["Message"])
    if manager.get("Locked"):
        return "its manager is locked"
    if node["Spec"]["Role"] == "manager" and manager.get("Reachability") != "reachable":
        return "its manager is unreachable"
    return ""


def unhealthy_manager_addrs(nodes: Sequence[Node]) -> list[str]:
    """Returns the ``IP:PORT`` of each manager that is not healthy, for example because it is down or locked."""
    return [node["ManagerStatus"]["Addr"] for node in nodes if node.get("ManagerStatus") and why_unhealthy(node)]


def why_disconnected(swarm: SwarmInfo) -> str:
    """Returns why a host's daemon has no working connection to its swarm's managers, or "" if it has one.
    ``swarm`` is the field ``Swarm`` of the host's own ``/info``.
    """
    if swarm["LocalNodeState"] == "active" and swarm["Connected"]:
        return ""
    return swarm.get("Error") or "it has no session with the managers"


def why_unreached(check: NetworkCheck, node_id: str) -> str:
    """Returns a sentence that names the hosts which a node's containers cannot reach over the overlay network, or
    "" if they reach all.

    ``check`` is the response of ``GET /pyswarm/networks/check``. If ``node_id`` is empty, the first node with a
    failure is named. Hosts that did not take part in the check are left out, as they may have been down for long.
    """
    names = {node.node_id: node.hostname for node in check.nodes if not node.error}
    for node in check.nodes:
        failed = [names[peer.node_id] for peer in node.reached if not peer.ok and peer.node_id in names]
        if failed and node_id in ("", node.node_id):
            return f"containers on {node.hostname} cannot reach {abridged(sorted(failed))}"
    return ""


def ssh_destination(node: Node) -> str:
    """Returns the node's SSH destination, such as ``root@192.0.2.1``, from its label ``pyswarm.ssh``. The commands
    that create, add and upgrade nodes over SSH set that label. Returns "" without it.
    """
    return str((node["Spec"].get("Labels") or {}).get(SSH_LABEL, ""))


def hostnames(nodes: Sequence[Node]) -> str:
    """Returns the nodes' hostnames, sorted and abridged, for a message."""
    return abridged(sorted(node["Description"]["Hostname"] for node in nodes))

"""Finds the addresses at which a project's domains and published ports are reached. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterator
from ipaddress import ip_address
from typing import TYPE_CHECKING

from pyswarm.cli.deploy.current.snapshot import ProjectSnapshot
from pyswarm.cli.specs.domains import served_domains, url_of
from pyswarm.cli.specs.ipv6_ports import is_ipv6_only
from pyswarm.cli.tasks.states import is_running

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node, Service
    from pyswarm.cli.api.types.specs import PortConfig

#: The URL scheme that is shown for a container port. A Compose file does not say which protocol a port speaks, but
#: these ports are nearly always for browsers.
_SCHEMES = {
    **dict.fromkeys((80, 3000, 4000, 5000, 5173, 8000, 8080, 8081, 8888, 9090), "http://"),
    **dict.fromkeys((443, 8443, 9443), "https://"),
}
_MAX_SHOWN = 8


def swarm_address(host: str, ipv4_addrs: Collection[str], snapshot: ProjectSnapshot) -> str:
    """Returns the name or address under which this client's user reaches the swarm's published ports.

    ``host`` is the name that the client connects to, or empty if the client does not connect directly, and
    ``ipv4_addrs`` are its addresses. ``host`` is returned if it has a dot and an IPv4 address other than loopback.
    Otherwise a ready node's address is preferred: a single word may mean nothing to a browser, a tunnel's end
    forwards only one port, and the routing mesh may have no IPv6.
    """
    if "." in host and any(not ip_address(addr).is_loopback for addr in ipv4_addrs):
        return host
    ready = [node for node in snapshot.nodes.values() if node["Status"]["State"] == "ready"]

    def rank(node: Node) -> tuple[bool, bool, bool, str]:
        names = (node["Description"]["Hostname"], *node["Description"].get("PublicAddrs", ()))
        return ":" in _addr(node), host not in names, "ManagerStatus" not in node, _addr(node)

    return _addr(min(ready, key=rank)) if ready else host


def addresses_of(service: Service, snapshot: ProjectSnapshot, swarm: str) -> list[str]:
    """Returns the URLs and addresses at which the service is reached; none unless a task runs. A long list ends
    with "and N more".

    Ports of the routing mesh are on every host, so they are shown at the address ``swarm``, or at ``[::]`` if they
    answer only over IPv6.
    """
    if not snapshot.running(service):
        return []
    found = list(dict.fromkeys(_addresses(service, snapshot, swarm)))
    return (
        found
        if len(found) <= _MAX_SHOWN
        else [*found[: _MAX_SHOWN - 1], f"and {len(found) - _MAX_SHOWN + 1} more"]
    )


def _addresses(service: Service, snapshot: ProjectSnapshot, swarm: str) -> Iterator[str]:
    yield from map(url_of, served_domains(service))
    for port in service["Endpoint"].get("Ports", ()):
        if port["PublishMode"] == "ingress":
            yield _address("::" if is_ipv6_only(service, port) else swarm, port)
    for task in snapshot.current_tasks(service):
        if not is_running(task) or snapshot.is_lost(task):
            continue
        for port in task["Status"].get("PortStatus", {}).get("Ports", ()):
            bound = ip_address(port.get("HostIP") or "::")
            if bound.is_loopback:
                yield f"{_address(str(bound), port)} (only on {snapshot.hostname(task)})"
            else:
                yield _address(_addr(snapshot.nodes[task["NodeID"]]) if bound.is_unspecified else str(bound), port)


def _address(host: str, port: PortConfig) -> str:
    """Returns a published port on ``host`` as text: ``host:port``, with a URL scheme for the usual web ports, or
    with the protocol if that is not TCP.
    """
    place = f"{f'[{host}]' if ':' in host else host}:{port['PublishedPort']}"
    return (
        _SCHEMES.get(port["TargetPort"], "") + place
        if port["Protocol"] == "tcp"
        else f"{place}/{port['Protocol']}"
    )


def _addr(node: Node) -> str:
    """Returns the address to show for a node: a public IPv4 address, or else the node's address in the swarm or
    its hostname.
    """
    public = [addr for addr in node["Description"].get("PublicAddrs", ()) if ":" not in addr]
    return str(public[0] if public else node["Status"].get("Addr") or node["Description"]["Hostname"])

"""The addresses at which a project's domains and published ports are reached. Pure."""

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

#: A file does not say which protocol a port speaks. These ports of containers are nearly always for browsers.
_SCHEMES = {
    **dict.fromkeys((80, 3000, 4000, 5000, 5173, 8000, 8080, 8081, 8888, 9090), "http://"),
    **dict.fromkeys((443, 8443, 9443), "https://"),
}
_MAX_SHOWN = 8


def swarm_address(host: str, ipv4_addrs: Collection[str], snapshot: ProjectSnapshot) -> str:
    """A name or address of the swarm for the client that connects to ``host``, which is empty if it does not do so
    directly, and resolves to ``ipv4_addrs``. A single word may mean nothing to a browser, a tunnel's end forwards
    only one port, and the routing mesh may have no IPv6, so a node's address is used for those."""
    if "." in host and any(not ip_address(addr).is_loopback for addr in ipv4_addrs):
        return host
    ready = [node for node in snapshot.nodes.values() if node["Status"]["State"] == "ready"]

    def rank(node: Node) -> tuple[bool, bool, bool, str]:
        names = (node["Description"]["Hostname"], *node["Description"].get("PublicAddrs", ()))
        return ":" in _addr(node), host not in names, "ManagerStatus" not in node, _addr(node)

    return _addr(min(ready, key=rank)) if ready else host


def addresses_of(service: Service, snapshot: ProjectSnapshot, swarm: str) -> list[str]:
    """Where the service is reached, while it has tasks. Ports of the routing mesh are on every host, and so at
    ``swarm``."""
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
    place = f"{f'[{host}]' if ':' in host else host}:{port['PublishedPort']}"
    return (
        _SCHEMES.get(port["TargetPort"], "") + place
        if port["Protocol"] == "tcp"
        else f"{place}/{port['Protocol']}"
    )


def _addr(node: Node) -> str:
    """An IPv4 address, which every client reaches."""
    public = [addr for addr in node["Description"].get("PublicAddrs", ()) if ":" not in addr]
    return str(public[0] if public else node["Status"].get("Addr") or node["Description"]["Hostname"])

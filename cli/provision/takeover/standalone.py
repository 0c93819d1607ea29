"""Repairs what an engine does to its standalone containers when it leaves Docker Swarm.

Engines 20.10 to 29 do three things to containers that were never in the swarm (moby, ``Cluster.Leave``):

1. They delete the DNS records of all networks, also of the local networks. An engine writes a container's records
   again when the container is renamed. So each container gets another name, and at once its own name again.
2. They disconnect all containers from each *attachable* network, also from a local network, as Docker Compose 1
   creates them. So the connections are recorded, and made again. An engine assigns the lowest free address, and
   an address that is asked for would stay fixed for good. So the containers are connected in the order of their
   addresses, and temporary containers occupy the addresses that were free between them.
3. They remove each running container that has the node's ID in a label. That cannot be repaired, and neither can
   the loss of a fixed MAC address by rule 2, so ``obstacles.py`` asks for such containers to be stopped.
"""

import json
from collections.abc import Iterator, Mapping, Sequence
from ipaddress import IPv4Address, IPv4Network
from itertools import islice, takewhile
from typing import Any

from pyswarm.cli.provision.takeover import actions
from pyswarm.cli.provision.takeover.inventory import EGRESS_NETWORK, HELPER, endpoints_of
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import LocalConnection
from pyswarm.cli.provision.takeover.survey import found, standalone_containers
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.command_lines import quoted_command

#: The end of a container's name between the two renamings.
_RENAMED = f".{HELPER}"
#: The networks on which the engine answers for no container's name.
_WITHOUT_NAMES = frozenset({"bridge", "host", "none", EGRESS_NETWORK})
#: The value of the label ``HELPER`` on a container that occupies a free address.
_PLACEHOLDER = "address"
#: How many free addresses in a row are occupied at most. Each start of a container prolongs the interruption.
_MAX_PLACEHOLDERS = 32


def repair(machine: Machine, connections: Sequence[LocalConnection]) -> list[str]:
    """Gives the containers of a host that has left Docker Swarm their names and their ``connections`` back. It can
    be repeated. Returns a warning for each container that is not as it was.
    """
    problems = [(c["Name"].lstrip("/"), _renew_names(machine, c)) for c in standalone_containers(machine.engine)]
    problems += [(connection.container_name, _reconnect(machine, connection)) for connection in connections]
    if connections:
        actions.remove_containers(machine, f"{HELPER}={_PLACEHOLDER}")
    names = {connection.container_id: connection.container_name for connection in connections}
    problems += [(name, _start_if_failed(machine, container_id)) for container_id, name in names.items()]
    return [f"container {name} on {machine.hostname} {text}" for name, text in problems if text]


def _renew_names(machine: Machine, container: Mapping[str, Any]) -> str:
    """Applies rule 1 to a container, and returns the end of a warning or an empty text."""
    present = container["Name"].lstrip("/")
    name, path = present.removesuffix(_RENAMED), f"/containers/{container['Id']}"
    if present == name:
        if not container["State"]["Running"] or endpoints_of(container).keys() <= _WITHOUT_NAMES:
            return ""
        try:
            machine.engine.post(f"{path}/rename", name=name + _RENAMED)
        except DaemonError as exc:
            restart = quoted_command("docker restart", name)
            return (
                f"is not found by its names ({exc}): run {restart} there"
                if found(machine.engine, f"{path}/json")
                else ""
            )
    actions.retried(f"give {name} its name back", lambda: _rename_if_present(machine, path, name))
    return ""


def _rename_if_present(machine: Machine, path: str, name: str) -> None:
    if (container := found(machine.engine, f"{path}/json")) is not None and container["Name"] != f"/{name}":
        machine.engine.post(f"{path}/rename", name=name)


def _reconnect(machine: Machine, connection: LocalConnection) -> str:
    """Applies rule 2 to a connection, and returns the end of a warning or an empty text."""
    engine, settings = machine.engine, json.loads(connection.settings_json)
    container_path, path = f"/containers/{connection.container_id}/json", f"/networks/{connection.network}"
    if (container := found(engine, container_path)) is None:
        return ""
    try:
        if (endpoint := endpoints_of(container).get(connection.network)) is not None:
            if set(settings.get("Aliases", ())) <= set(endpoint.get("Aliases") or ()):
                return ""
            # The container has restarted meanwhile, and the engine has connected it without its settings.
            engine.post(f"{path}/disconnect", {"Container": connection.container_id})
        if connection.addr and not (settings.get("IPAMConfig") or {}).get("IPv4Address"):
            for _ in islice(free_addrs_below(connection, engine.get(path)), _MAX_PLACEHOLDERS):
                _occupy_address(machine, connection.network)
        engine.post(f"{path}/connect", {"Container": connection.container_id, "EndpointConfig": settings})
        addr = endpoints_of(engine.get(container_path)).get(connection.network, {}).get("IPAddress")
    except DaemonError as exc:
        return f"is not on {connection.network}: {exc}; connect it with 'docker network connect'"
    if addr and connection.addr not in ("", addr):
        return f"has the address {addr} instead of {connection.addr} on {connection.network}"
    return ""


def free_addrs_below(connection: LocalConnection, network: Mapping[str, Any]) -> Iterator[IPv4Address]:
    """Yields the addresses that the engine would assign before that of the connection. ``network`` is the
    connection's network as the engine inspects it.
    """
    wanted = IPv4Address(connection.addr)
    used = {endpoint["IPv4Address"].partition("/")[0] for endpoint in (network.get("Containers") or {}).values()}
    for config in network["IPAM"].get("Config") or ():
        if "." not in config["Subnet"]:
            continue
        pool = IPv4Network(config.get("IPRange") or config["Subnet"], strict=False)
        reserved = {connection.gateway, config.get("Gateway"), *(config.get("AuxiliaryAddresses") or {}).values()}
        reserved.add(str(IPv4Network(config["Subnet"], strict=False).network_address))
        if wanted in pool:
            lower = takewhile(lambda addr: addr < wanted, pool)
            yield from (addr for addr in lower if str(addr) not in used and str(addr) not in reserved)


def _occupy_address(machine: Machine, network: str) -> None:
    """Starts a container that does nothing but have the lowest free address of a network."""
    body = {
        "Image": actions.helper_image(machine),
        "Cmd": ["/bin/sleep", "600"],
        "Labels": {HELPER: _PLACEHOLDER},
        "HostConfig": {"NetworkMode": network, "LogConfig": {"Type": "none"}},
    }
    machine.engine.post(f"/containers/{machine.engine.post('/containers/create', body)['Id']}/start")


def _start_if_failed(machine: Machine, container_id: str) -> str:
    """Starts a container that has failed while it was cut off. Returns the end of a warning or an empty text."""
    try:
        if actions.has_failed(machine, container_id):
            machine.engine.post(f"/containers/{container_id}/start")
    except DaemonError as exc:
        return f"does not start: {exc}"
    return ""

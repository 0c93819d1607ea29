"""Repairs what an engine does to its standalone containers when it leaves Docker Swarm, or restarts for an undo.

Engines 20.10 to 29 do three things to containers that were never in the swarm (moby, ``Cluster.Leave``):

1. They delete the DNS records of all networks, also of the local networks. An engine writes a container's records
   again when the container is renamed. So each container gets another name, and at once its own name again.
2. They disconnect all containers from each *attachable* network, also from a local network, as Docker Compose 1
   creates them. So the connections are recorded, and made again. An engine assigns the lowest free address, and
   an address that is asked for would stay fixed for good. So the containers are connected in the order of their
   addresses, and temporary containers occupy the addresses that were free between them.
3. They remove each running container that has the node's ID in a label. That cannot be repaired, and neither can
   the loss of a fixed MAC address by rule 2, so ``obstacles.py`` asks for such containers to be stopped.

An engine reads a swarm's saved state when it starts, so an undo restarts the engine:

4. The running containers are started again, and those that were paused are paused again.
5. The engine would start each stopped container that has the restart policy ``always``. So such a container has no
   restart policy while the engine restarts.
"""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from ipaddress import IPv4Address, IPv4Network
from itertools import islice, takewhile
from typing import Any

from pyswarm.cli.provision.takeover import actions
from pyswarm.cli.provision.takeover.inventory import EGRESS_NETWORK, HELPER, HostContents, endpoints_of
from pyswarm.cli.provision.takeover.machine import Machine
from pyswarm.cli.provision.takeover.record import LocalConnection
from pyswarm.cli.provision.takeover.survey import found, standalone_containers
from pyswarm.cli.shared.errors import DaemonError, ignoring_status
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
    problems += [(c.container_name, _disconnect_if_changed(machine, c)) for c in connections]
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
        # A container that waits for its restart gets its records when it starts, and the engine may not rename it.
        is_up = container["State"]["Running"] and not container["State"]["Restarting"]
        if not is_up or endpoints_of(container).keys() <= _WITHOUT_NAMES:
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


def _disconnect_if_changed(machine: Machine, connection: LocalConnection) -> str:
    """Cuts a connection that lacks its settings or its address, and returns the end of a warning or an empty text.

    If a container restarts while it is cut off, the engine connects it without its settings, at an address that
    may be another container's.
    """
    container = found(machine.engine, f"/containers/{connection.container_id}/json")
    if container is None or (endpoint := endpoints_of(container).get(connection.network)) is None:
        return ""
    settings = json.loads(connection.settings_json)
    addrs = {connection.addr, endpoint.get("IPAddress")} - {"", None}
    macs = {settings.pop("MacAddress", ""), endpoint.get("MacAddress")} - {"", None}
    has_aliases = set(settings.get("Aliases", ())) <= set(endpoint.get("Aliases") or ())
    if len(addrs) <= 1 and len(macs) <= 1 and has_aliases and all(map(endpoint.get, settings)):
        return ""
    try:
        machine.engine.post(f"/networks/{connection.network}/disconnect", {"Container": connection.container_id})
    except DaemonError as exc:
        return f"has lost its settings on {connection.network}, and cannot be connected again: {exc}"
    return ""


def _reconnect(machine: Machine, connection: LocalConnection) -> str:
    """Applies rule 2 to a connection, and returns the end of a warning or an empty text."""
    engine, settings = machine.engine, json.loads(connection.settings_json)
    container_path, path = f"/containers/{connection.container_id}/json", f"/networks/{connection.network}"
    if (container := found(engine, container_path)) is None or connection.network in endpoints_of(container):
        return ""
    try:
        if connection.addr and not (settings.get("IPAMConfig") or {}).get("IPv4Address"):
            # If a placeholder does not start, another address is still better than no connection.
            with suppress(DaemonError):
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


def paused_ids(host: HostContents) -> tuple[str, ...]:
    """Returns the IDs of a host's standalone containers that are paused."""
    return tuple(container["Id"] for container in host.running if container["State"]["Paused"])


def stopped_always_ids(host: HostContents) -> tuple[str, ...]:
    """Returns the IDs of the containers of rule 5."""
    stopped = (container for container in host.standalone if container["State"]["Status"] == "exited")
    return tuple(c["Id"] for c in stopped if c["HostConfig"]["RestartPolicy"]["Name"] == "always")


def set_restart_policy(machine: Machine, container_ids: Iterable[str], policy: str) -> None:
    """Gives a restart policy to those of the containers that still exist."""
    for container_id in container_ids:
        with ignoring_status(HTTPStatus.NOT_FOUND):
            machine.engine.post(f"/containers/{container_id}/update", {"RestartPolicy": {"Name": policy}})


def start_again(machine: Machine, container_ids: Sequence[str], paused: Iterable[str]) -> list[str]:
    """Applies rule 4, and returns a warning for each container that does not start. ``container_ids`` has the
    newest container first. It can be repeated.

    A container that shares the network of another, or has a link to it, starts only once the other runs.
    """
    waiting = list(reversed(container_ids))
    while True:
        failures = {}
        for container_id in waiting:
            try:
                # The engine reports a conflict for a container that is still paused, or paused again.
                if not _is_paused(machine, container_id):
                    with ignoring_status(HTTPStatus.NOT_FOUND):
                        machine.engine.post(f"/containers/{container_id}/start")
            except DaemonError as exc:
                failures[container_id] = (
                    f"container {container_id[:12]} on {machine.hostname} does not start: {exc}"
                )
        if len(failures) in (0, len(waiting)):
            break
        waiting = list(failures)
    for container_id in paused:
        with ignoring_status(HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
            machine.engine.post(f"/containers/{container_id}/pause")
    return list(failures.values())


def _is_paused(machine: Machine, container_id: str) -> bool:
    container = found(machine.engine, f"/containers/{container_id}/json")
    return container is not None and bool(container["State"]["Paused"])

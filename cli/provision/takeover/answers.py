"""Finds out whether the services answer on their published ports.

1. Each host's TCP ports are tried from the next host, or from the host itself if it is the only one. A port
   answers if it accepts a connection.
2. A port that answered before the switch must answer afterwards, unless its service has been removed, or scaled to
   0, or has given the port up.
3. A UDP port cannot be tried. So each host must also show all ports of the routing mesh in its kernel.
"""

import json
import re
from collections.abc import Callable, Iterable, Iterator, Sequence

from pyswarm.cli.api.types.objects import Service
from pyswarm.cli.provision.health import wait_while
from pyswarm.cli.provision.takeover import actions
from pyswarm.cli.provision.takeover.inventory import count_of
from pyswarm.cli.provision.takeover.journal import Journal
from pyswarm.cli.provision.takeover.machine import Api, Machine
from pyswarm.cli.provision.takeover.record import Member, MovedService, ReplicaState, TcpPort
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.text import abridged
from pyswarm.overlay.types.names import NFT_TABLE

#: A host loads the mesh within a second, unless its kernel refuses the rules.
MESH_TIMEOUT_S = 20.0
#: A host of Docker Swarm loads a port once it has heard of a task, which may take two rounds of full gossip.
DOCKER_MESH_TIMEOUT_S = 70.0
#: Prints those of the lines ``ADDRESS PORT`` in the file ``ports`` that accept a connection.
_CONNECT = b"""
import socket
from concurrent.futures import ThreadPoolExecutor

def accepts(line):
    addr, port = line.split()
    try:
        socket.create_connection((addr, int(port)), timeout=3).close()
    except OSError:
        return False
    return True

lines = open("ports").read().splitlines()
for line, is_open in zip(lines, ThreadPoolExecutor(128).map(accepts, lines)):
    if is_open:
        print(line)
"""
_LIST_MESH = f"""
nft -n list map ip {NFT_TABLE} published 2>/dev/null || true
nft -n list set ip {NFT_TABLE} idle 2>/dev/null || true
"""
_MESH_ELEMENT = re.compile(r"\b(6|17) \. (\d+)\b")
_LIST_DOCKER_MESH = "iptables -w 5 -t nat -S DOCKER-INGRESS 2>/dev/null || true"
_DOCKER_MESH_RULE = re.compile(r"-m (tcp|udp) --dport (\d+) -j DNAT")
_PROTOCOLS = {"6": "tcp", "17": "udp"}


def answering_ports(journal: Journal, services: Iterable[MovedService]) -> tuple[TcpPort, ...]:
    """Returns the published TCP ports of these services that answer now."""
    return _answering(journal, list(_published(services, list(journal.machines))))


def _published(services: Iterable[MovedService], node_ids: Sequence[str]) -> Iterator[TcpPort]:
    """Yields the fixed TCP ports of the services that run, on each host that serves them."""
    for service in services:
        homes = sorted({replica.node_id for replica in service.replicas if replica.state is ReplicaState.RUNS})
        for port in json.loads(service.ports_json) if homes else ():
            if port.get("PublishedPort") and port.get("Protocol", "tcp") == "tcp":
                is_local = port.get("PublishMode") == "host"
                for node_id in homes if is_local else node_ids:
                    yield TcpPort(service.id, node_id, port["PublishedPort"], is_local)


def _answering(journal: Journal, ports: Sequence[TcpPort]) -> tuple[TcpPort, ...]:
    members = journal.inventory.members
    targets = {member.id: members[index - 1] for index, member in enumerate(members)}

    def connect(machine: Machine, member: Member) -> list[TcpPort]:
        target = targets[member.id]
        lines = {f"{target.addr} {port.number}": port for port in ports if port.node_id == target.id}
        files = {"connect.py": _CONNECT, "ports": "\n".join(lines).encode()}
        accepted = machine.run("python3 -I connect.py", files) if lines else []
        return [lines[line] for line in accepted if line in lines]

    return tuple(port for found in journal.each(connect) for port in found) if ports else ()


def wait_until_answering(journal: Journal, api: Api, ports: Sequence[TcpPort], timeout_s: float) -> None:
    """Waits until each of the ``ports`` has answered, as far as rule 2 asks for that. ``api`` is that of the swarm
    that runs the services now. Raises CliError.
    """
    names = {service.id: service.name for service in journal.inventory.services}
    silent, progress = list(ports), actions.WaitNotes()

    def problem() -> str:
        nonlocal silent
        silent = _still_served(api, silent) if silent else []
        answering = set(_answering(journal, silent))
        silent = [port for port in silent if port not in answering]
        places: dict[str, list[str]] = {}
        for port in silent:
            place = f"{journal.inventory.hostname(port.node_id)}:{port.number}"
            places.setdefault(names[port.service_id], []).append(place)
        progress.show({name: f"no answer on {abridged(found)}" for name, found in places.items()})
        listed = ", ".join(f"{name} ({abridged(found)})" for name, found in places.items())
        return f"these services answered before the switch, and do not answer now: {listed}" if silent else ""

    if reason := wait_while(problem, timeout_s):
        raise CliError(f"{reason}. Check their logs and the hosts' firewalls")


def _still_served(api: Api, ports: Iterable[TcpPort]) -> list[TcpPort]:
    """Returns the ports that their services still publish. A port in mode ``host`` also needs a task there."""
    published = {
        (service["ID"], port.get("PublishedPort"))
        for service in api.get("/services")
        if count_of(service["Spec"]) != 0
        for port in (service.get("Endpoint") or {}).get("Ports") or ()
    }
    placed = {(t["ServiceID"], t.get("NodeID")) for t in api.get("/tasks") if t["DesiredState"] != "shutdown"}
    return [
        port
        for port in ports
        if (port.service_id, port.number) in published
        and (not port.is_local or (port.service_id, port.node_id) in placed)
    ]


def require_mesh(journal: Journal) -> None:
    """Waits until all hosts have loaded the new swarm's routing mesh with its ports. Raises CliError."""

    def loaded(machine: Machine) -> set[str]:
        return mesh_ports_in(machine.run(_LIST_MESH))

    if reason := _wait_for_mesh(journal, lambda: journal.swarm.get("/services"), loaded, MESH_TIMEOUT_S):
        raise CliError(f"{reason}: run 'pyswarm doctor' there, and see pyswarmd's log")


def require_docker_mesh(journal: Journal) -> None:
    """Waits until all hosts have loaded Docker Swarm's routing mesh, which has only the ports of the services that
    run. Raises CliError.
    """

    def services() -> list[Service]:
        tasks = journal.docker.get("/tasks")
        running = {t["ServiceID"] for t in tasks if t["Status"]["State"] == t["DesiredState"] == "running"}
        return [service for service in journal.docker.get("/services") if service["ID"] in running]

    def loaded(machine: Machine) -> set[str]:
        rules = "\n".join(machine.run(_LIST_DOCKER_MESH))
        return {f"{port}/{protocol}" for protocol, port in _DOCKER_MESH_RULE.findall(rules)}

    if reason := _wait_for_mesh(journal, services, loaded, DOCKER_MESH_TIMEOUT_S):
        raise CliError(f"{reason}: 'journalctl -u docker' there says why")


def _wait_for_mesh(
    journal: Journal,
    services: Callable[[], Iterable[Service]],
    loaded: Callable[[Machine], set[str]],
    timeout_s: float,
) -> str:
    """Waits until each host has ``loaded`` the mesh's ports of the ``services``. Returns what is still missing."""
    progress = actions.WaitNotes()

    def problem() -> str:
        wanted = {
            f"{port['PublishedPort']}/{port.get('Protocol', 'tcp')}"
            for service in services()
            for port in (service.get("Endpoint") or {}).get("Ports") or ()
            if port.get("PublishMode", "ingress") == "ingress"
        }
        if not wanted:
            return ""
        found = journal.each(lambda machine, _: (machine.hostname, loaded(machine)))
        if not (lacking := {hostname: wanted - ports for hostname, ports in found if wanted - ports}):
            return ""
        ports = abridged(sorted(set[str]().union(*lacking.values())))
        reason = f"{ports} is not loaded on {abridged(list(lacking))}"
        progress.show({"the routing mesh": reason})
        return f"the routing mesh does not work, as {reason}"

    return wait_while(problem, timeout_s)


def mesh_ports_in(lines: Iterable[str]) -> set[str]:
    """Returns the ports, such as ``80/tcp``, in the elements of sets and maps that ``nft -n list`` has printed."""
    return {f"{port}/{_PROTOCOLS[number]}" for line in lines for number, port in _MESH_ELEMENT.findall(line)}

"""Records what a project's containers and their clients can observe. It works for any project and any images.

The probe takes its questions from the containers of Docker Compose: their names, ports and mounts. It asks the
same questions each time, so that its observations can be compared.
"""

import hashlib
import ipaddress
import os
import secrets
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import Literal, NamedTuple

from support.before_after import network
from support.before_after.containers import Container, host_netns, running_containers
from support.lab import Lab

#: The probe answers at this port in each container, so that a name shows which container it leads to.
_NAME_PORT = 45999
#: Services on the host's network answer at the ports from this one on, in the order of their names.
_FIRST_HOST_PORT = 46000
#: A virtual IP chooses a replica by chance. After this many connections for each replica, all have answered.
_TRIES_PER_REPLICA = 15
_MAX_PARALLEL = 64


class Question(NamedTuple):
    """One property of a project that the probe observes, such as a variable in a container, or a port as one
    client sees it.
    """

    kind: Literal["replicas", "process", "hostname", "variable", "name", "port", "mount", "content", "change"]
    #: The service that is concerned.
    service: str
    #: The name, variable, target of a mount, or port such as ``8080/tcp``.
    subject: str = ""
    #: Who observes it: a container such as ``web.1``, or for a port the client and the address that it uses.
    observer: str = ""


Observation = dict[Question, str]


class _Port(NamedTuple):
    service: str
    protocol: str
    published: int
    target: int


class _Client(NamedTuple):
    name: str
    netns: str
    address: str


class Probe:
    """Observes a project's containers: their processes, mounts, names and ports. Create the probe while Docker
    Compose runs the project on ``server``, as it takes its questions from those containers.
    """

    def __init__(self, lab: Lab, hosts: Sequence[str], server: str, project: str, services: Sequence[str]) -> None:
        self._lab, self._hosts, self._server = lab, hosts, server
        self._find_containers = partial(running_containers, lab, hosts, project, services)
        self._services = sorted(services)
        containers = self._find_containers()
        assert containers, f"no container of {project} runs"
        self._names = sorted({name for container in containers for name in _names_known_to(container)})
        self._ports = sorted({port for container in containers for port in self._ports_of(container)})
        #: Where the server has each mount, by the container's label and the target.
        self._sources = {
            (container.label, mount["Destination"]): mount
            for container in containers
            for mount in container.inspected["Mounts"]
            if mount["Type"] in ("bind", "volume")
        }

    def source_of(self, question: Question) -> str:
        """Returns the server's path of the mount that a question is about, or an empty text."""
        return str(self._sources.get((question.observer, question.subject), {}).get("Source", ""))

    def observe(self) -> Observation:
        """Returns the answers to all questions, for the containers that run now."""
        containers = self._find_containers()
        observation: Observation = {}
        for service in self._services:
            count = sum(container.service == service for container in containers)
            observation[Question("replicas", service)] = str(count)
        for container in containers:
            observation |= _process_of(container)
            observation |= self._mounts_of(container)
        askers = {**self._name_questions(containers), **self._port_questions(containers)}
        with network.answering(self._listeners(containers)), ThreadPoolExecutor(_MAX_PARALLEL) as pool:
            observation |= zip(askers, pool.map(lambda ask: ask(), askers.values()), strict=True)
        return observation

    def _clients(self, containers: Sequence[Container]) -> Iterator[_Client]:
        """Yields who tries each port, and at which address."""
        server_address = self._lab.ip(self._server)
        for host in self._hosts:
            netns = host_netns(self._lab, host)
            yield _Client(f"{host} at its loopback", netns, "127.0.0.1")
            yield _Client(f"{host} at its IPv6 loopback", netns, "::1")
            yield _Client(f"{host} at {self._server}", netns, server_address)
            if host != self._server:
                yield _Client(f"{self._server} at {host}", host_netns(self._lab, self._server), self._lab.ip(host))
        for container in containers:
            yield _Client(f"{container.label} at {self._server}", container.netns, server_address)

    def _is_on_host_network(self, container: Container) -> bool:
        return container.netns_id == os.stat(host_netns(self._lab, container.host)).st_ino

    def _ports_of(self, container: Container) -> Iterator[_Port]:
        if self._is_on_host_network(container):
            port = _FIRST_HOST_PORT + self._services.index(container.service)
            yield _Port(container.service, "tcp", port, port)
        for target, bindings in (container.inspected["NetworkSettings"]["Ports"] or {}).items():
            number, _, protocol = target.partition("/")
            for binding in bindings or ():
                yield _Port(container.service, protocol, int(binding["HostPort"]), int(number))

    def _listeners(self, containers: Sequence[Container]) -> Iterator[network.Listener]:
        for container in containers:
            if not self._is_on_host_network(container):
                # Containers that share a namespace answer as one.
                label = "+".join(other.label for other in containers if other.netns_id == container.netns_id)
                yield network.Listener(container.netns, "tcp", _NAME_PORT, label)
            for port in self._ports:
                if port.service == container.service:
                    yield network.Listener(container.netns, port.protocol, port.target, container.service)

    def _port_questions(self, containers: Sequence[Container]) -> dict[Question, Callable[[], str]]:
        askers: dict[Question, Callable[[], str]] = {}
        for client in self._clients(containers):
            for port in self._ports:
                question = Question("port", port.service, f"{port.published}/{port.protocol}", client.name)
                askers[question] = partial(
                    network.ask_port, client.netns, port.protocol, client.address, port.published
                )
        return askers

    def _name_questions(self, containers: Sequence[Container]) -> dict[Question, Callable[[], str]]:
        return {
            Question("name", container.service, name, container.label): partial(
                self._meaning, container, name, containers
            )
            for container in containers
            for name in self._names
        }

    def _meaning(self, asker: Container, name: str, containers: Sequence[Container]) -> str:
        """Returns what a name leads to: containers, a host, or an address that the probe does not contact."""
        subnets = network.subnets_of(containers)
        tries = _TRIES_PER_REPLICA * max(container.replica for container in containers)
        meanings = set()
        for address in network.resolve(asker, name):
            if network.is_address_of(host_netns(self._lab, asker.host), address):
                is_loopback = ipaddress.IPv4Address(address).is_loopback
                if not is_loopback or self._is_on_host_network(asker):
                    meanings.add(f"the host {asker.host}")
                    continue
            if not any(ipaddress.IPv4Address(address) in subnet for subnet in subnets):
                meanings.add(address)
                continue
            for _ in range(tries):
                meanings.add(network.ask_port(asker.netns, "tcp", address, _NAME_PORT))
                if network.NO_ANSWER in meanings:
                    break
        return ", ".join(sorted(meanings)) or "unknown"

    def _mounts_of(self, container: Container) -> Observation:
        inspected = container.inspected
        targets = {mount["Destination"] for mount in inspected["Mounts"]} | set(
            inspected["HostConfig"].get("Tmpfs") or ()
        )
        observation: Observation = {}
        for target in sorted(targets):
            inside = container.path(target)
            ask = partial(Question, service=container.service, subject=target, observer=container.label)
            is_read_only = bool(os.statvfs(inside).f_flag & os.ST_RDONLY)
            observation[ask("mount")] = "read-only" if is_read_only else "writable"
            if source := self._changeable_source(container.label, target):
                observation[ask("change")] = "seen" if _sees_change(source, inside) else "not seen"
                if is_read_only:
                    observation[ask("content")] = _digest(inside)
            elif (container.label, target) in self._sources:
                observation[ask("content")] = f"the files of {container.host}"
        return observation

    def _changeable_source(self, label: str, target: str) -> Path | None:
        """Returns the mount's source if it lies in the lab. The probe changes no other path of this machine."""
        mount = self._sources.get((label, target))
        if mount is None:
            return None
        source = Path(mount["Source"])
        if source.is_relative_to("/srv"):
            return self._lab.srv(self._server) / source.relative_to("/srv")
        return source if source.is_relative_to(self._lab.datadir) else None


def _names_known_to(container: Container) -> set[str]:
    """Returns the container's own names and those that it has for others. IDs change, and are left out."""
    inspected = container.inspected
    own_name = inspected["Name"].lstrip("/")
    names = {
        container.service,
        own_name,
        *(host.partition(":")[0] for host in inspected["HostConfig"]["ExtraHosts"] or ()),
    }
    if not _has_default_hostname(container):
        names.add(inspected["Config"]["Hostname"])
    for network_name, endpoint in inspected["NetworkSettings"]["Networks"].items():
        names |= {
            f"{container.service}.{network_name}",
            f"{own_name}.{network_name}",
            *(endpoint["Aliases"] or ()),
        }
        names |= {link.rpartition(":")[2].rpartition("/")[2] for link in endpoint["Links"] or ()}
    return names - {inspected["Id"][:12]}


def _has_default_hostname(container: Container) -> bool:
    """Returns whether the host name is the ID of the container, or of the container whose network it uses."""
    inspected = container.inspected
    owner_id = inspected["HostConfig"]["NetworkMode"].removeprefix("container:")
    return inspected["Config"]["Hostname"] in (inspected["Id"][:12], owner_id[:12])


def _process_of(container: Container) -> Observation:
    inspected, config = container.inspected, container.inspected["Config"]
    ask = partial(Question, service=container.service, observer=container.label)
    observation = {
        ask("hostname"): "an ID" if _has_default_hostname(container) else config["Hostname"],
        ask("process", subject="command"): repr([inspected["Path"], *inspected["Args"]]),
        ask("process", subject="user"): config["User"],
        ask("process", subject="working_dir"): config["WorkingDir"] or "/",
    }
    for text in config["Env"] or ():
        name, separator, value = text.partition("=")
        # Docker Compose 1 notes the ID of the former container in this variable.
        if separator and name != "affinity:container":
            observation[ask("variable", subject=name)] = value
    return observation


def _sees_change(source: Path, inside: Path) -> bool:
    """Changes the source on the server, and returns whether the container sees that. Then undoes the change."""
    if not source.exists():
        return False
    if source.is_dir():
        marker = source / f".probe-{secrets.token_hex(4)}"
        marker.touch()
        try:
            return (inside / marker.name).exists()
        finally:
            marker.unlink()
    before = source.stat()
    marked_ns = (1_000_000 + secrets.randbelow(1_000_000)) * 10**9
    os.utime(source, ns=(marked_ns, before.st_mtime_ns))
    try:
        return inside.stat().st_atime_ns == marked_ns
    finally:
        os.utime(source, ns=(before.st_atime_ns, before.st_mtime_ns))


def _digest(top: Path) -> str:
    """Returns a digest of the names, owners, modes and contents of a file or directory."""
    digest = hashlib.sha256()
    for path in (top, *sorted(top.rglob("*"))):
        status = path.lstat()
        digest.update(f"{path.relative_to(top)} {status.st_uid} {status.st_gid} {status.st_mode}\n".encode())
        if path.is_symlink():
            digest.update(os.fsencode(path.readlink()))
        elif path.is_file():
            digest.update(path.read_bytes())
    return digest.hexdigest()[:12]

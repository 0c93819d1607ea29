"""Finds out where a project's data is, and keeps its services there. Changes nothing."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple

from pyswarm.cli.api.client import Client
from pyswarm.cli.compose.storage.choice import Copy, Facts, Host, choose, constraint_of
from pyswarm.cli.composefile.cluster.mounts.directories import is_directory
from pyswarm.cli.composefile.cluster.mounts.paths import is_below, is_within
from pyswarm.cli.composefile.cluster.mounts.storage import INNER_LABEL, SOURCE_LABEL, Directory, Group, Storage
from pyswarm.cli.composefile.convert import Stack
from pyswarm.cli.composefile.names import service_name
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.common.docker.labels import STACK_LABEL

#: On a service, the constraint that ``up`` has added.
HOST_LABEL = "pyswarm.compose.host"

Spec = dict[str, Any]


class Seed(NamedTuple):
    """A volume that does not exist yet, and the node that gets it."""

    directory: Directory
    host: Host


class Placed(NamedTuple):
    """``stack`` has the constraints that its data needs."""

    stack: Stack
    seeds: list[Seed]
    notices: list[str]


def place_data(client: Client, stack: Stack, storage: Storage, deployed: Mapping[str, Any]) -> Placed:
    """``deployed`` are the stack's services in the swarm, by name. Raises CliError."""
    if storage.missing:
        raise storage.missing[0]
    if not storage.groups and not any(map(is_directory, storage.sent)):
        return Placed(stack, [], [])
    volumes = [one for one in client.get("/pyswarm/volumes")["Volumes"] if _is_complete(one)]
    placement = _Placement(stack, storage, deployed, volumes)
    placement.place(client)
    _require_unmounted(placement.seeds, deployed)
    specs = [placement.specs[spec["Name"]] for spec in stack.services]
    notices = [*placement.notices, *_check_earlier(stack.name, storage, volumes, placement.seeds)]
    return Placed(stack._replace(services=specs), placement.seeds, notices)


def _is_complete(volume: Any) -> bool:
    return volume["Pyswarm"].get("Restore") not in ("running", "failed")


class _Placement:
    def __init__(self, stack: Stack, storage: Storage, deployed: Mapping[str, Any], volumes: list[Any]) -> None:
        self._project = stack.name
        self._storage = storage
        self._deployed = deployed
        self._copies: dict[str, list[Copy]] = {}
        for volume in volumes:
            about = volume["Pyswarm"]
            services = tuple(claim["ServiceName"] for claim in about["Claims"])
            self._copies.setdefault(volume["Name"], []).append(Copy(about["NodeID"], about["Hostname"], services))
        self._load = Counter(volume["Pyswarm"]["NodeID"] for volume in volumes)
        self.specs = {spec["Name"]: spec for spec in stack.services}
        self.seeds: list[Seed] = []
        self.notices: list[str] = []

    def place(self, client: Client) -> None:
        """Fills in ``specs``, ``seeds`` and ``notices``."""
        # Once a single task has its volumes, the managers keep it with them.
        groups = [
            group
            for group in filter(self._names, self._storage.groups)
            if self._needs_host(group) or group.paths or (self._is_new(group) and self._existing(group))
        ]
        if not groups:
            return
        paths = sorted({path for group in groups for path in group.paths})
        query = {"Placements": [{"Constraints": self._constraints(group)} for group in groups], "Paths": paths}
        try:
            nodes = client.post("/pyswarm/stacks/hosts", query)
        except DaemonError as exc:
            if exc.status not in (404, 501):
                raise
            if needy := next(filter(self._needs_host, groups), None):
                who = ", ".join(needy.services)
                raise CliError(f"{who}: the mounts need a newer release of pyswarm: upgrade the swarm") from exc
            return
        hostnames = [node.get("Hostname", "") for node in nodes]
        hosts = [_host(node, paths, hostnames) for node in nodes]
        for index, group in enumerate(groups):
            self._require_kept_host(group, hosts)
            fitting = [host for host, node in zip(hosts, nodes, strict=True) if node["Fits"][index]]
            if fitting or self._needs_host(group):
                self._place(group, fitting)

    def _place(self, group: Group, hosts: list[Host]) -> None:
        kept = self._kept(group)
        facts = Facts(hosts, self._existing(group), kept, self._is_new(group), self._needs_host(group))
        host, lacks_elsewhere = choose(group, facts, self._load)
        self._load[host.id] += 1
        for directory in self._unseeded(group):
            if directory.missing is not None:
                raise directory.missing
            self.seeds.append(Seed(directory, host))
        if self._needs_constraint(group) or lacks_elsewhere or (group.paths and kept == host.constraint):
            for name in self._names(group):
                self.specs[name] = _constrained(self.specs[name], host.constraint)
            directories = self._storage.directories
            data = [directories[v].portable if v in directories else f"volume {v}" for v in group.volumes]
            who = ", ".join(one for one in group.services if service_name(self._project, one) in self.specs)
            self.notices.append(f"{who}: kept on {host.name}, with {', '.join([*data, *group.paths])}")

    def _require_kept_host(self, group: Group, hosts: list[Host]) -> None:
        kept = self._kept(group)
        if kept and any(group.paths.values()) and all(host.constraint != kept for host in hosts):
            raise CliError(
                f"{', '.join(group.services)}: the data is on {kept.partition('==')[2]}, which has left the "
                "swarm: let it join again, or run 'pyswarm compose down' first to start without that data"
            )

    def _names(self, group: Group) -> list[str]:
        return [name for service in group.services if (name := service_name(self._project, service)) in self.specs]

    def _constraints(self, group: Group) -> list[str]:
        placements = (self.specs[name]["TaskTemplate"].get("Placement", {}) for name in self._names(group))
        return sorted({text for placement in placements for text in placement.get("Constraints", ())})

    def _kept(self, group: Group) -> str:
        present = (self._deployed.get(service_name(self._project, service)) for service in group.services)
        labels = (service["Spec"].get("Labels") or {} for service in present if service)
        return next((str(found[HOST_LABEL]) for found in labels if HOST_LABEL in found), "")

    def _existing(self, group: Group) -> dict[str, list[Copy]]:
        return {name: self._copies[name] for name in group.volumes if name in self._copies}

    def _unseeded(self, group: Group) -> list[Directory]:
        """Only those that a service which is started now mounts."""
        containers = (self.specs[name]["TaskTemplate"]["ContainerSpec"] for name in self._names(group))
        mounted = {mount.get("Source") for container in containers for mount in container.get("Mounts", ())}
        new = (name for name in group.volumes if name in mounted and name not in self._copies)
        return [self._storage.directories[name] for name in new if name in self._storage.directories]

    def _is_new(self, group: Group) -> bool:
        return bool(self._unseeded(group)) or any(name not in self._deployed for name in self._names(group))

    def _needs_constraint(self, group: Group) -> bool:
        users = {name for copies in self._existing(group).values() for copy in copies for name in copy.services}
        own = {service_name(self._project, service) for service in group.services}
        # The scheduler does not lead a new task to a volume that only other services use.
        joins_others = bool(users - own) and (own.isdisjoint(users) or bool(self._kept(group)))
        return group.is_shared or any(group.paths.values()) or joins_others

    def _needs_host(self, group: Group) -> bool:
        return self._needs_constraint(group) or bool(self._unseeded(group))


def _host(node: Any, paths: list[str], hostnames: list[str]) -> Host:
    hostname = node.get("Hostname", "")
    constraint = constraint_of(node["ID"], hostname, hostnames)
    states = dict(zip(paths, node.get("Paths", ()), strict=False))
    return Host(
        node["ID"], hostname or node["ID"], constraint, node.get("State", ""), states, node.get("Error", "")
    )


def _constrained(spec: Spec, constraint: str) -> Spec:
    template = spec["TaskTemplate"]
    placement = template.get("Placement", {})
    constraints = list(dict.fromkeys([*placement.get("Constraints", ()), constraint]))
    return {
        **spec,
        "Labels": {**spec["Labels"], HOST_LABEL: constraint},
        "TaskTemplate": {**template, "Placement": {**placement, "Constraints": constraints}},
    }


def _require_unmounted(seeds: list[Seed], deployed: Mapping[str, Any]) -> None:
    """``stack deploy`` takes a relative path for the host's, so a stack that is taken over has its data there."""
    for name, service in deployed.items():
        for mount in service["Spec"]["TaskTemplate"]["ContainerSpec"].get("Mounts") or ():
            for directory, _ in seeds if mount["Type"] == "bind" and not mount.get("ReadOnly") else ():
                if is_within(mount["Source"], directory.path):
                    raise CliError(
                        f"{name} keeps data in {mount['Source']} on its host, and {directory.portable} would be "
                        "filled from this machine instead: write the absolute path, or remove the service first"
                    )


def _check_earlier(project: str, storage: Storage, volumes: list[Any], seeds: list[Seed]) -> Iterator[str]:
    """Compares the mounts with the volumes of earlier versions of the file. Raises CliError where a directory
    would hide their data, and yields a notice where the file asks for the client's files instead."""
    for volume in volumes:
        labels = volume["Labels"] or {}
        if labels.get(STACK_LABEL) != project or SOURCE_LABEL not in labels:
            continue
        source, ref = labels[SOURCE_LABEL], f"{volume['Pyswarm']['Hostname']}/{volume['Name']}"
        path, remedy = storage.paths.absolute(source), f"or give the data up with 'pyswarm volume rm {ref}'"
        left_out = [f"{path}/{name}" for name in json.loads(labels.get(INNER_LABEL, "[]"))]
        for directory, _ in seeds:
            if is_below(directory.path, path) and not any(is_within(directory.path, one) for one in left_out):
                raise CliError(
                    f"{directory.portable} would become a new volume, but its data is in that of {source}: "
                    f"mount {source} instead, {remedy}"
                )
        if volume["Name"] in storage.directories:
            continue
        for directory in storage.directories.values():
            if is_below(path, directory.path):
                raise CliError(
                    f"{directory.portable} would lack {source}, whose data is in a volume of its own: "
                    f"keep mounting {source} in some service, {remedy}"
                )
        if any(is_within(path, sent) or is_within(sent, path) for sent in storage.sent if is_directory(sent)):
            yield f"{source} is no longer written to, so it is sent from this machine; its volume {ref} is unused"

"""Replaces a bridge that several projects share, such as ``proxy``, by an overlay network of the same name.

An engine has one network of each name, so nothing may run on the bridge meanwhile. The move's record has what
creates it again. Each step may be repeated.
"""

import shlex
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.stack import PREDEFINED_NETWORKS
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_project import endpoint_of
from pyswarm.cli.deploy.move_in.record import Move
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.docker.foreign import ForeignContainer, ForeignHost, ForeignNetwork
from pyswarm.common.docker.labels import MOVED_IN_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.traefik import NETWORK_LABEL, is_routed, traefik_labels
from pyswarm.common.text import escaped

#: Unlike a bridge, an overlay network does not lead out of its host. This one does.
_EGRESS = "docker_gwbridge"


def external_names(project: Project) -> set[str]:
    """The networks that the project's services use, and that it does not make."""
    networks = project.model.get("networks", {})
    used = (networks[key] for service in project.model["services"].values() for key in service.get("networks", ()))
    return {network["name"] for network in used if network.get("external")} - set(PREDEFINED_NETWORKS)


def external_bridges(host: ForeignHost, project: Project) -> list[ForeignNetwork]:
    """Those of them that are bridges of the host."""
    names = external_names(project)
    return [network for network in host.networks if network.name in names and network.driver == "bridge"]


def _others(host: ForeignHost, project: str, names: Collection[str]) -> list[ForeignContainer]:
    return [each for each in host.containers if each.project != project and set(each.networks) & set(names)]


def require_replaceable(host: ForeignHost, project: str, bridges: Sequence[Mapping[str, Any]]) -> None:
    """Raises CliError unless the ``bridges``, as a move records them, can be replaced now."""
    present = {network.name: network for network in host.networks}
    names = sorted(present.keys() & {bridge["Name"] for bridge in bridges})
    for name in names:
        owner = present[name].labels.get(COMPOSE_PROJECT_LABEL, project)
        if owner != project and any(each.project == owner for each in host.containers):
            raise CliError(f"the network {name} belongs to the project {owner}: move that in first")
    if running := [each for each in _others(host, project, names) if each.is_running]:
        shared = sorted({name for each in running for name in each.networks}.intersection(names))
        projects = sorted({each.project for each in running} - {""})
        commands = [["docker", "compose", "-p", each, "stop"] for each in projects]
        if single := sorted(each.name for each in running if not each.project):
            commands.append(["docker", "stop", *single])
        raise CliError(
            f"the bridge {' and '.join(shared)} has to become an overlay network, and others run on it: run "
            f"{' and '.join(repr(shlex.join(each)) for each in commands)} on {host.hostname} first, and then move "
            "the projects in one after the other"
        )


class SharedBridges:
    """The networks of a move that others use too. All methods raise CliError."""

    def __init__(self, client: Client, project: Project, move: Move, hosts: Sequence[ForeignHost]) -> None:
        self._client, self._project, self._move, self._hosts = client, project.name, move, hosts
        self._host = next(host for host in hosts if host.id == move.node_id)
        self._engine = NodeEngine(client, move.node_id)
        self._bridges = {bridge["Name"]: bridge for bridge in move.bridges}
        #: The bridges that no deployment of the project replaces.
        self.external = frozenset(self._bridges.keys() & external_names(project))
        #: Those that are overlay networks already, as after the move of another project.
        self._converted = external_names(project) - self.external

    def plan_lines(self) -> Iterator[str]:
        """What the user has to know of it."""
        for name, bridge in sorted(self._bridges.items()):
            if name in self.external:
                subnets = ", ".join(pool["Subnet"] for pool in bridge.get("IPAM", {}).get("Config") or ())
                yield f"The bridge {name} becomes an overlay network, with other addresses than {subnets}."
            if others := sorted({each.project for each in _others(self._host, self._project, [name])} - {""}):
                yield f"These projects use the network {name} too, and have to move in next: {', '.join(others)}"
        for host in (each for each in self._hosts if each is not self._host):
            for name in sorted(self.external & {name for each in host.containers for name in each.networks}):
                yield f"No task on {name} can run on {host.hostname}, whose own network of that name is in use."

    def convert(self) -> None:
        """Once the project's containers have stopped."""
        for name in sorted(self.external):
            for host in self._hosts:
                is_unused = not any(name in each.networks for each in host.containers)
                for network in host.networks if host is self._host or is_unused else ():
                    if network.name == name:
                        NodeEngine(self._client, host.id).delete(f"/networks/{network.id}")
            if self._overlay(name) is None:
                emit(escaped(f"Creating network {name}"))
                spec = {"Name": name, "Driver": "overlay", "Attachable": True}
                spec |= {"Internal": self._bridges[name].get("Internal", False)}
                self._client.post("/networks/create", {**spec, "Labels": {MOVED_IN_LABEL: self._project}})
        # On an overlay network, even a stopped container keeps services from having its names.
        for container in (each for each in self._host.containers if each.project == self._project):
            for name in sorted(self._converted.intersection(container.networks)):
                self._disconnect(container.id, name)

    def attach_standalone(self) -> None:
        """After a success: lets the containers that are in no project start again."""
        for container, name, settings in self._stopped_others():
            if not container.project:
                self._attach(container.id, container.name, name, settings)

    def revert(self) -> None:
        """After a failure, before the bridges are made again and the project's containers start."""
        for overlay in filter(None, map(self._overlay, sorted(self.external))):
            if (overlay["Labels"] or {}).get(MOVED_IN_LABEL) == self._project:
                self._client.delete(f"/networks/{overlay['Id']}")
        for container in self._move.containers:
            for name in sorted(self._converted & container.networks.keys()):
                self._attach(container.id, container.name, name, container.networks[name])

    def reconnect_others(self) -> None:
        """Once the bridges were made again: a container remembers the ids of its networks."""
        for container, name, settings in self._stopped_others():
            self._disconnect(container.id, name)
            body = {"Container": container.id, "EndpointConfig": endpoint_of(settings)}
            self._engine.post(f"/networks/{quote(name, safe='')}/connect", body)

    def _attach(self, container_id: str, container_name: str, name: str, settings: Mapping[str, Any]) -> None:
        """Connects a container to an overlay network, which only the gateway of its own host can. A fixed address
        was in the bridge's subnet, and is dropped."""
        aliases, reason = sorted(set(settings.get("Aliases") or ())), ""
        inspected = self._inspect(container_id)
        connected, labels = inspected["NetworkSettings"]["Networks"] or {}, inspected["Config"]["Labels"] or {}
        needs_egress = connected.keys() <= {name} and not (self._overlay(name) or {}).get("Internal")
        if needs_egress and is_routed(labels) and NETWORK_LABEL not in traefik_labels(labels):
            # Traefik might choose that network, on which it reaches nothing.
            needs_egress = False
            warn(None, [escaped(f"{container_name} cannot connect out of the swarm, as it lacks {NETWORK_LABEL}")])
        if name in connected:
            self._disconnect(container_id, name)
        try:
            if needs_egress:
                self._engine.post(f"/networks/{_EGRESS}/connect", {"Container": container_id})
            if self._client.get("/info")["Swarm"]["NodeID"] == self._host.id:
                body = {"Container": container_id, "EndpointConfig": {"Aliases": aliases}}
                self._client.post(f"/networks/{quote(name, safe='')}/connect", body)
                return
        except DaemonError as exc:
            reason = f" ({exc})"
        options = (word for alias in aliases for word in ("--alias", alias))
        command = shlex.join(("pyswarm", "network", "connect", *options, name, container_name))
        text = f"{container_name} is not on the network {name}{reason}: run {command!r} on {self._host.hostname}"
        warn(None, [escaped(text)])

    def _stopped_others(self) -> Iterator[tuple[ForeignContainer, str, Mapping[str, Any]]]:
        for container in _others(self._host, self._project, self._bridges):
            inspected = self._inspect(container.id)
            networks = {} if inspected["State"]["Running"] else inspected["NetworkSettings"]["Networks"]
            yield from ((container, name, networks[name]) for name in sorted(networks.keys() & self._bridges))

    def _inspect(self, container_id: str) -> Any:
        return self._engine.get(f"/containers/{container_id}/json")

    def _disconnect(self, container_id: str, name: str) -> None:
        body = {"Container": container_id, "Force": True}
        self._engine.post(f"/networks/{quote(name, safe='')}/disconnect", body)

    def _overlay(self, name: str) -> Any:
        found = self._client.listed("networks", {"scope": ["swarm"]})
        return next((network for network in found if network["Name"] == name), None)

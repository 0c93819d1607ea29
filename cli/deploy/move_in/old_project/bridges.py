"""Replaces a bridge network that several projects share, such as ``proxy``, by an overlay network of the same
name, when the swarm takes one of them over from Docker Compose.

An engine has one network of each name, so nothing may run on the bridge meanwhile. The ``MoveInRecord`` stores the
request that creates the bridge again. Each step may be repeated.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.convert.stack import PREDEFINED_NETWORKS
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_container import is_of_compose_1
from pyswarm.cli.deploy.move_in.old_project.containers import endpoint_config
from pyswarm.cli.deploy.move_in.old_project.replacement import can_reconnect_with_mac
from pyswarm.cli.deploy.move_in.record import MoveInRecord
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit, warn
from pyswarm.common.command_lines import command_line, in_quotes, option, quoted_command
from pyswarm.common.docker.foreign import ForeignContainer, ForeignHost, ForeignNetwork
from pyswarm.common.docker.labels import MOVED_IN_LABEL
from pyswarm.common.docker.ownership import COMPOSE_PROJECT_LABEL
from pyswarm.common.docker.traefik import NETWORK_LABEL, is_routed, traefik_labels
from pyswarm.common.text import escaped

#: The network for the egress of containers. Unlike a bridge, an overlay network gives a container no egress.
_EGRESS = "docker_gwbridge"


def external_names(project: Project) -> set[str]:
    """Returns the names of the ``external`` networks that the project's services use, except Docker's predefined
    networks such as ``host``.
    """
    networks = project.model.get("networks", {})
    used = (networks[key] for service in project.model["services"].values() for key in service.get("networks", ()))
    return {network["name"] for network in used if network.get("external")} - set(PREDEFINED_NETWORKS)


def external_bridges(host: ForeignHost, project: Project) -> list[ForeignNetwork]:
    """Returns the project's external networks that are bridges of the host."""
    names = external_names(project)
    return [network for network in host.networks if network.name in names and network.driver == "bridge"]


def _neighbours(host: ForeignHost, project: str, networks: Collection[str]) -> list[ForeignContainer]:
    """Returns the containers on any of these networks that do not belong to the project."""
    others = (container for container in host.containers if container.project != project)
    return [container for container in others if not set(container.networks).isdisjoint(networks)]


def require_replaceable(host: ForeignHost, project: str, bridges: Sequence[Mapping[str, Any]]) -> None:
    """Raises CliError unless the host's ``bridges`` can be replaced by overlay networks now.

    They cannot while they belong to another project that has containers, or while containers outside the project
    run on them. Each of the ``bridges`` is the body of a ``POST /networks/create`` request.
    """
    present = {network.name: network for network in host.networks}
    names = sorted(present.keys() & {bridge["Name"] for bridge in bridges})
    for name in names:
        owner = present[name].labels.get(COMPOSE_PROJECT_LABEL, project)
        if owner != project and any(container.project == owner for container in host.containers):
            raise CliError(f"the network {name} belongs to the project {owner}: move that in first")
    running = [container for container in _neighbours(host, project, names) if container.is_running]
    if running:
        shared = sorted({name for container in running for name in container.networks}.intersection(names))
        commands = " and ".join(map(in_quotes, _stop_commands(running)))
        raise CliError(
            f"the bridge {' and '.join(shared)} has to become an overlay network, and others run on it: run "
            f"{commands} on {host.hostname} first, and then move the projects in one after the other"
        )


def _stop_commands(containers: Sequence[ForeignContainer]) -> list[str]:
    """Returns the commands with which the user can stop the containers from any directory.

    Containers of Docker Compose 1 get ``docker stop``, as that release would need the project's files.
    """
    projects, names = set(), set()
    for container in containers:
        if container.project and not is_of_compose_1(container):
            projects.add(container.project)
        else:
            names.add(container.name)
    commands = [command_line("docker compose", option("-p", project), "stop") for project in sorted(projects)]
    if names:
        commands.append(command_line("docker stop", *sorted(names)))
    return commands


class SharedBridges:
    """Replaces the bridge networks that a project shares with other containers by overlay networks while the swarm
    takes the project over from Docker Compose, and undoes that on failure.

    Failed requests raise CliError, except that a refused connection to an overlay network only causes a warning.
    """

    def __init__(self, client: Client, project: Project, move: MoveInRecord, hosts: Sequence[ForeignHost]) -> None:
        self._client, self._project, self._move, self._hosts = client, project.name, move, hosts
        self._server = next(host for host in hosts if host.id == move.node_id)
        self._engine = NodeEngine(client, move.node_id, newest_api=True)
        self._bridges = {bridge["Name"]: bridge for bridge in move.bridges}
        #: The bridges that the project's files call external, so that no deployment replaces them.
        self.external = frozenset(self._bridges.keys() & external_names(project))
        #: The other external networks. They are taken to be overlay networks already, as after the move of another
        #: project.
        self._converted = external_names(project) - self.external

    def plan_lines(self) -> Iterator[str]:
        """Yields the lines that tell the user, before the swarm takes a project over from Docker Compose, what
        will happen to the shared networks and to other containers on them.
        """
        for name, bridge in sorted(self._bridges.items()):
            if name in self.external:
                subnets = ", ".join(pool["Subnet"] for pool in bridge.get("IPAM", {}).get("Config") or ())
                yield f"The bridge {name} becomes an overlay network, with other addresses than {subnets}."
            neighbours = _neighbours(self._server, self._project, [name])
            if projects := sorted({container.project for container in neighbours} - {""}):
                yield f"These projects use the network {name} too, and have to move in next: {', '.join(projects)}"
            if standalone := sorted(container.name for container in neighbours if not container.project):
                yield f"These stopped containers are connected to the new network {name}: {', '.join(standalone)}"
        for host in self._hosts:
            if host is self._server:
                continue
            for name in sorted(self.external & _networks_in_use(host)):
                yield f"No task on {name} can run on {host.hostname}, whose own network of that name is in use."
            for network in self._unused_namesakes(host):
                yield f"The unused network {network.name} on {host.hostname} is removed, as tasks need its name."

    def _unused_namesakes(self, host: ForeignHost) -> list[ForeignNetwork]:
        """Returns the networks of another host that no container is connected to, and that have the name of one of
        the project's ``external`` bridge networks.
        """
        unused_names = self.external - _networks_in_use(host)
        return [network for network in host.networks if network.name in unused_names]

    def convert(self) -> None:
        """Replaces the project's ``external`` bridge networks by overlay networks of the same names, and removes
        unused networks of those names from the other hosts. Also disconnects Docker Compose's containers of the
        project from external networks that are overlay networks already. Call it once those containers have
        stopped.
        """
        for host in self._hosts:
            if host is self._server:
                obsolete = [network for network in host.networks if network.name in self.external]
            else:
                obsolete = self._unused_namesakes(host)
            for network in obsolete:
                NodeEngine(self._client, host.id).delete(f"/networks/{network.id}")
        for name in sorted(self.external):
            if self._overlay(name) is None:
                emit(escaped(f"Creating network {name}"))
                spec = {"Name": name, "Driver": "overlay", "Attachable": True}
                spec |= {"Internal": self._bridges[name].get("Internal", False)}
                self._client.post("/networks/create", {**spec, "Labels": {MOVED_IN_LABEL: self._project}})
        # On an overlay network, even a stopped container keeps services from having its names.
        for container in self._server.containers:
            if container.project == self._project:
                for name in sorted(self._converted.intersection(container.networks)):
                    self._disconnect(container.id, name)

    def attach_standalone(self) -> None:
        """Connects the stopped containers that are in no Compose project to the overlay networks that have
        replaced their bridges, so that they can start again. Where that is not possible from this client, prints
        the command for the user. Call it after the swarm has taken the project over.
        """
        for container, network, settings in self._stopped_neighbours():
            if not container.project:
                self._attach(container.id, container.name, network, settings)

    def revert(self) -> None:
        """Removes the overlay networks that ``convert`` has created in place of bridges, and reconnects Docker
        Compose's containers of the project to the overlay networks that existed before.

        Call it after taking the project over has failed, before the bridges are created again.
        """
        for overlay in filter(None, map(self._overlay, sorted(self.external))):
            if (overlay["Labels"] or {}).get(MOVED_IN_LABEL) == self._project:
                self._client.delete(f"/networks/{overlay['Id']}")
        for container in self._move.containers:
            for name in sorted(self._converted & container.networks.keys()):
                self._attach(container.id, container.name, name, container.networks[name])

    def reconnect_others(self) -> None:
        """Connects the stopped containers outside the project to the bridge networks that were created again after
        the swarm failed to take the project over.

        A container remembers the IDs of its networks, and could not start otherwise.
        """
        for container, network, settings in self._stopped_neighbours():
            self._disconnect(container.id, network)
            body = {"Container": container.id, "EndpointConfig": settings}
            self._engine.post(f"/networks/{quote(network, safe='')}/connect", body)
            if "MacAddress" in settings and not can_reconnect_with_mac(self._engine.get("/version")["ApiVersion"]):
                text = f"{container.name} has its MAC address on {network} again only once you recreate it"
                warn(None, [escaped(text)])

    def _attach(self, container_id: str, container_name: str, network: str, settings: Mapping[str, Any]) -> None:
        """Connects a container to an overlay network, and to ``docker_gwbridge`` if it needs that for outgoing
        connections. A container for which Traefik might choose ``docker_gwbridge`` gets a warning instead of that
        second connection.

        Only pyswarm's API on the container's own host can connect it to an overlay network. So if the client talks
        to another host, or if the daemon refuses a connection, this prints the command for the user. A fixed IP
        address was in the bridge's subnet, and is dropped.
        """
        aliases = sorted(set(settings.get("Aliases") or ()))
        reason = ""
        inspected = self._engine.inspect_container(container_id)
        connected, labels = inspected["NetworkSettings"]["Networks"] or {}, inspected["Config"]["Labels"] or {}
        needs_egress = connected.keys() <= {network} and not (self._overlay(network) or {}).get("Internal")
        if needs_egress and is_routed(labels) and NETWORK_LABEL not in traefik_labels(labels):
            # Traefik might choose the egress network, on which it reaches nothing.
            needs_egress = False
            warn(None, [escaped(f"{container_name} cannot connect out of the swarm, as it lacks {NETWORK_LABEL}")])
        if network in connected:
            self._disconnect(container_id, network)
        try:
            if needs_egress:
                self._engine.post(f"/networks/{_EGRESS}/connect", {"Container": container_id})
            if self._client.get("/info")["Swarm"]["NodeID"] == self._server.id:
                body = {"Container": container_id, "EndpointConfig": {"Aliases": aliases}}
                self._client.post(f"/networks/{quote(network, safe='')}/connect", body)
                return
        except DaemonError as exc:
            reason = f" ({exc})"
        options = [option("--alias", alias) for alias in aliases]
        command = quoted_command("pyswarm network connect", *options, network, container_name)
        remedy = f"run {command} on {self._server.hostname}"
        warn(None, [escaped(f"{container_name} is not on the network {network}{reason}: {remedy}")])

    def _stopped_neighbours(self) -> Iterator[tuple[ForeignContainer, str, Mapping[str, Any]]]:
        """Yields each stopped container outside the project that is on one of the project's bridge networks, with
        that bridge's name and the container's settings on it.
        """
        for container in _neighbours(self._server, self._project, self._bridges):
            inspected = self._engine.inspect_container(container.id)
            if not inspected["State"]["Running"]:
                for network in sorted(inspected["NetworkSettings"]["Networks"].keys() & self._bridges):
                    yield container, network, endpoint_config(inspected, network)

    def _disconnect(self, container_id: str, network: str) -> None:
        body = {"Container": container_id, "Force": True}
        self._engine.post(f"/networks/{quote(network, safe='')}/disconnect", body)

    def _overlay(self, name: str) -> Any:
        """Returns the swarm's network of that name, or None."""
        networks = self._client.listed("networks", {"scope": ["swarm"]})
        return next((network for network in networks if network["Name"] == name), None)


def _networks_in_use(host: ForeignHost) -> set[str]:
    return {name for container in host.containers for name in container.networks}

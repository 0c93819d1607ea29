"""Stops the containers of Docker Compose, makes them run again, or removes them. Each step may be repeated."""

from collections.abc import Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor  # noqa: TID251 - the process ends after one command
from contextlib import closing, suppress
from graphlib import CycleError, TopologicalSorter
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.old_project.replacement import (
    loses_mac_address,
    network_owner_id,
    replacement_request,
)
from pyswarm.cli.deploy.move_in.record import MoveInRecord, OldContainer
from pyswarm.cli.shared.errors import CliError, DaemonError, ignoring_status
from pyswarm.cli.shared.output import note, warn
from pyswarm.common.docker.foreign import COMPOSE_SERVICE_LABEL
from pyswarm.common.docker.ownership import is_own_network
from pyswarm.common.text import escaped

#: How long to wait for a container to stop. It is far longer than a usual ``stop_grace_period``, which the engine
#: applies.
_STOP_TIMEOUT_S = 24 * 3600.0
_MAX_STOPPING = 16
_BRIDGE_FIELDS = ("Name", "Driver", "EnableIPv6", "IPAM", "Internal", "Attachable", "Options", "Labels")
_ENDPOINT_FIELDS = ("Aliases", "IPAMConfig", "Links", "DriverOpts", "GwPriority")


def remember_container(project: Project, inspected: Mapping[str, Any]) -> OldContainer:
    """Returns the state and settings of an inspected container of Docker Compose that are needed to restore it if
    the swarm fails to take its project over.
    """
    service = inspected["Config"]["Labels"].get(COMPOSE_SERVICE_LABEL, "")
    fixed_macs = _mac_addresses_in_files(project, service)
    networks = {}
    for name, endpoint in (inspected["NetworkSettings"].get("Networks") or {}).items():
        networks[name] = endpoint_config(inspected, name)
        # An inspection does not tell a configured address from a generated one. A stopped container shows none.
        if name in fixed_macs:
            networks[name]["MacAddress"] = endpoint.get("MacAddress") or fixed_macs[name]
    return OldContainer(
        id=inspected["Id"],
        name=inspected["Name"].lstrip("/"),
        service=service,
        was_running=inspected["State"]["Running"],
        restart_policy=inspected["HostConfig"]["RestartPolicy"],
        networks=networks,
        was_paused=inspected["State"].get("Paused", False),
    )


def _mac_addresses_in_files(project: Project, key: str) -> dict[str, str]:
    """Returns the ``mac_address`` that a service has on its networks, by the name of the network."""
    service = project.all_services.get(key, {})
    attachments = {network: settings or {} for network, settings in service.get("networks", {}).items()}
    # The service's own ``mac_address`` is for its first network.
    first = min(attachments, key=lambda network: (-attachments[network].get("priority", 0), network), default="")
    addresses = {}
    for network, settings in attachments.items():
        address = settings.get("mac_address") or (service.get("mac_address") if network == first else None)
        if address and network in project.model.get("networks", {}):
            addresses[project.model["networks"][network]["name"]] = address
    return addresses


def endpoint_config(inspected: Mapping[str, Any], network: str) -> dict[str, Any]:
    """Returns the settings that connect an inspected container to one of its networks again."""
    config = _picked(inspected["NetworkSettings"]["Networks"][network], _ENDPOINT_FIELDS)
    if inspected["Config"].get("MacAddress") and inspected["HostConfig"].get("NetworkMode") == network:
        config["MacAddress"] = inspected["Config"]["MacAddress"]
    return config


def remember_bridge(inspected: Mapping[str, Any]) -> dict[str, Any]:
    """Returns the body of the request that creates an inspected network again, with the same settings."""
    request = _picked(inspected, _BRIDGE_FIELDS)
    if inspected.get("EnableIPv4") is False:
        request["EnableIPv4"] = False
    return request


def _picked(given: Mapping[str, Any], fields: Iterable[str]) -> dict[str, Any]:
    return {field: given[field] for field in fields if given.get(field)}


class OldProject:
    """Stops, restores or removes the containers that Docker Compose has made for a project which the swarm is
    taking over.

    Restoring also creates their bridge networks again. All methods may raise CliError.
    """

    def __init__(self, client: Client, project: Project, move: MoveInRecord) -> None:
        self._client, self._move = client, move
        self._engine = NodeEngine(client, move.node_id, newest_api=True)
        self._start_order = _in_start_order(project, move.containers)

    def stop(self) -> None:
        """Stops the containers, and turns off their restart policies so that a reboot does not start them.

        A container stops before the containers that it depends on.
        """
        for container in self._move.containers:
            if container.restart_policy.get("Name") not in ("", "no"):
                self._engine.post(f"/containers/{container.id}/update", {"RestartPolicy": {"Name": "no"}})
        with ThreadPoolExecutor(_MAX_STOPPING) as pool:
            for group in reversed(self._start_order):
                for container in group:
                    if container.was_running:
                        _report(container, "Stopping")
                list(pool.map(self._stop_container, group))

    def _stop_container(self, container: OldContainer) -> None:
        with closing(self._client.another(_STOP_TIMEOUT_S)) as long_timeout_client:
            engine = NodeEngine(long_timeout_client, self._move.node_id)
            engine.post(f"/containers/{container.id}/stop")
            # Some engines answer while their list still shows the container as running. An inspection waits until
            # the engine has recorded the stop.
            engine.get(f"/containers/{container.id}/json")

    def restore(self) -> None:
        """Creates the bridges again, gives the containers their networks and settings back, and starts the
        containers that ran.

        A container that fails does not keep the other containers from starting.
        """
        bridge_ids = {bridge["Name"]: self._restore_bridge(bridge) for bridge in self._move.bridges}
        engine_api = self._engine.get("/version")["ApiVersion"]
        replaced_ids: list[str] = []
        errors = []
        for group in self._start_order:
            for container in group:
                try:
                    if self._restore_container(container, bridge_ids, engine_api, replaced_ids) != container.id:
                        replaced_ids.append(container.id)
                except DaemonError as exc:
                    errors.append(f"{container.name}: {exc}")
        if errors:
            raise CliError("; ".join(errors))
        # The replaced containers are removed last, because a repeated restore finds the replacements through them.
        # It finds the replacements of sidecars through their owners, so the sidecars are removed first.
        for container_id in reversed(replaced_ids):
            self._engine.delete(f"/containers/{container_id}", v="0")

    def _restore_bridge(self, bridge: Mapping[str, Any]) -> str:
        """Creates a bridge again unless it still exists or a user has created it again, and returns its ID."""
        for network in self._engine.get("/networks"):
            if network["Name"] == bridge["Name"]:
                if not is_own_network(network["Labels"] or {}):
                    return str(network["Id"])
                # This is the bridge of the overlay network, which the agent removes only after a while.
                with ignoring_status(HTTPStatus.NOT_FOUND):
                    self._engine.delete(f"/networks/{network['Id']}")
        return str(self._engine.post("/networks/create", bridge)["Id"])

    def _restore_container(
        self, container: OldContainer, bridge_ids: Mapping[str, str], engine_api: str, replaced_ids: Sequence[str]
    ) -> str:
        """Gives a container of Docker Compose its networks and restart policy back, and starts it if it ran before
        the swarm began to take its project over.

        Returns the container's ID, or the name of its replacement if it had to be created again.
        """
        inspected = self._engine.get(f"/containers/{container.id}/json")
        stale_networks = _stale_networks(container, inspected, bridge_ids)
        restored = container.id
        if loses_mac_address(container, stale_networks, engine_api) or network_owner_id(inspected) in replaced_ids:
            restored = self._replace(container, inspected)
        if restored == container.id:
            for name in stale_networks:
                self._reconnect(container, inspected, name)
        self._engine.post(f"/containers/{restored}/update", {"RestartPolicy": container.restart_policy})
        if container.was_running:
            _report(container, "Starting")
            # The engine answers with this status for a container that is paused already.
            ignored_statuses = [HTTPStatus.CONFLICT] if container.was_paused else []
            with ignoring_status(*ignored_statuses):
                self._engine.post(f"/containers/{restored}/start")
                if container.was_paused:
                    self._engine.post(f"/containers/{restored}/pause")
        return restored

    def _reconnect(self, container: OldContainer, inspected: Mapping[str, Any], network: str) -> None:
        path = f"/networks/{quote(network, safe='')}"
        if network in (inspected["NetworkSettings"].get("Networks") or {}):
            self._engine.post(f"{path}/disconnect", {"Container": container.id, "Force": True})
        settings = container.networks[network]
        self._engine.post(f"{path}/connect", {"Container": container.id, "EndpointConfig": settings})

    def _replace(self, container: OldContainer, inspected: Mapping[str, Any]) -> str:
        """Creates a container with the old one's name and settings, and returns that name. If the image is gone,
        warns and returns the ID of the old container."""
        image = ""
        for reference in (inspected["Image"], inspected["Config"]["Image"]):
            with ignoring_status(HTTPStatus.NOT_FOUND):
                if self._engine.get(f"/images/{reference}/json")["Id"] == inspected["Image"]:
                    image = reference
        if not image:
            text = f"{container.name} cannot be created again without its image: have Docker Compose recreate it"
            warn(None, [escaped(text)])
            return container.id
        _report(container, "Recreate")
        if inspected["Name"].lstrip("/") == container.name:
            # Docker Compose gives this name to a container that it is replacing, too.
            self._engine.post(f"/containers/{container.id}/rename", name=f"{container.id[:12]}_{container.name}")
        request = replacement_request(container, inspected, image, self._move.containers)
        with ignoring_status(HTTPStatus.CONFLICT):
            self._engine.post("/containers/create", request, name=container.name)
        return container.name

    def remove(self) -> None:
        """Removes the old containers, even if they run again, as after a cron job has started one. Their volumes
        stay.
        """
        for container in self._move.containers:
            with ignoring_status(HTTPStatus.NOT_FOUND):
                self._engine.delete(f"/containers/{container.id}", v="0", force="1")
                _report(container, "Removed")


def _stale_networks(
    container: OldContainer, inspected: Mapping[str, Any], bridge_ids: Mapping[str, str]
) -> list[str]:
    """Returns the networks to which a stopped container has to be connected again. A container remembers the IDs
    of its networks, and a bridge that was created again has another ID."""
    if inspected["State"]["Running"]:
        return []
    endpoints = inspected["NetworkSettings"].get("Networks") or {}
    stale = []
    for name in sorted(bridge_ids.keys() & container.networks.keys()):
        # A container that has never started has no ID yet, and finds the network by its name.
        if name not in endpoints or endpoints[name].get("NetworkID", "") not in ("", bridge_ids[name]):
            stale.append(name)
    return stale


def _in_start_order(project: Project, containers: Sequence[OldContainer]) -> list[list[OldContainer]]:
    """Returns the containers in batches, each after the batches that it depends on by ``depends_on``.

    Loading the Compose files accepts a cycle among services that a profile disables. The containers that are in
    such a cycle, or depend on it, form the last batch.
    """
    sorter = TopologicalSorter({container.service: () for container in containers})
    for key, service in project.all_services.items():
        sorter.add(key, *service.get("depends_on", ()))
    # The sorter still yields the services that no cycle blocks.
    with suppress(CycleError):
        sorter.prepare()
    groups = []
    while ready := sorter.get_ready():
        sorter.done(*ready)
        groups.append([container for container in containers if container.service in ready])
    ordered_ids = {container.id for group in groups for container in group}
    if blocked := [container for container in containers if container.id not in ordered_ids]:
        groups.append(blocked)
    return groups


def _report(container: OldContainer, progress: str) -> None:
    note(f" Container {container.name} {progress} ")

"""Stops the containers of Docker Compose, makes them run again, or removes them. Each step may be repeated."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager
from graphlib import TopologicalSorter
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.deploy.move_in.record import Move, OldContainer
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import note

#: Longer than any ``stop_grace_period``, which the engine applies.
_STOP_TIMEOUT_S = 24 * 3600.0
_MAX_STOPPING = 16
_BRIDGE_FIELDS = ("Name", "Driver", "EnableIPv6", "IPAM", "Internal", "Attachable", "Options", "Labels")
_ENDPOINT_FIELDS = ("Aliases", "IPAMConfig", "Links", "DriverOpts")


def old_container(inspected: Mapping[str, Any], service: str) -> OldContainer:
    """What has to be remembered of a container."""
    networks = inspected["NetworkSettings"].get("Networks") or {}
    return OldContainer(
        id=inspected["Id"],
        name=inspected["Name"].lstrip("/"),
        service=service,
        was_running=inspected["State"]["Running"],
        restart_policy=inspected["HostConfig"]["RestartPolicy"],
        networks={name: endpoint_of(settings) for name, settings in networks.items()},
    )


def endpoint_of(settings: Mapping[str, Any]) -> dict[str, Any]:
    """What connects a container to a network again, from its inspected settings there."""
    return _picked(settings, _ENDPOINT_FIELDS)


def old_bridge(inspected: Mapping[str, Any]) -> dict[str, Any]:
    """The request that creates the network again."""
    return _picked(inspected, _BRIDGE_FIELDS)


def _picked(given: Mapping[str, Any], fields: Iterable[str]) -> dict[str, Any]:
    return {field: given[field] for field in fields if given.get(field)}


class OldProject:
    """The containers and bridges of a move, on their host. All methods raise CliError."""

    def __init__(self, client: Client, project: Project, move: Move) -> None:
        self._client, self._move = client, move
        self._engine = NodeEngine(client, move.node_id)
        self._order = _in_order(project, move.containers)

    def stop(self) -> None:
        """Returns when none runs, or would after a reboot. Those that depend on others stop first."""
        for container in self._move.containers:
            if container.restart_policy.get("Name") not in ("", "no"):
                self._engine.post(f"/containers/{container.id}/update", {"RestartPolicy": {"Name": "no"}})
        with ThreadPoolExecutor(_MAX_STOPPING) as pool:
            for group in reversed(self._order):
                _progress((each for each in group if each.was_running), "Stopping")
                list(pool.map(self._stop, group))

    def _stop(self, container: OldContainer) -> None:
        with closing(Client(self._client.host, _STOP_TIMEOUT_S)) as own:
            NodeEngine(own, self._move.node_id).post(f"/containers/{container.id}/stop")

    def restore(self) -> None:
        """Makes everything as it was. One container that fails does not keep the others from starting."""
        for bridge in self._move.bridges:
            self._restore_bridge(bridge)
        errors = []
        for container in (each for group in self._order for each in group):
            try:
                self._restart(container)
            except DaemonError as exc:
                errors.append(f"{container.name}: {exc}")
        if errors:
            raise CliError("; ".join(errors))

    def _restore_bridge(self, bridge: Mapping[str, Any]) -> None:
        for present in self._engine.get("/networks"):
            if present["Name"] == bridge["Name"]:
                if (present["Labels"] or {}) == bridge.get("Labels", {}):
                    return
                # The agent removes its own only after a while.
                with _unless_gone():
                    self._engine.delete(f"/networks/{present['Id']}")
        self._engine.post("/networks/create", bridge)

    def _restart(self, container: OldContainer) -> None:
        path = f"/containers/{container.id}"
        inspected = self._engine.get(f"{path}/json")
        connected = inspected["NetworkSettings"].get("Networks") or {}
        own = {bridge["Name"] for bridge in self._move.bridges}
        # A container remembers the ids of its networks, and a bridge that was made again has another.
        for name in sorted(own & container.networks.keys()) if not inspected["State"]["Running"] else ():
            network = f"/networks/{quote(name, safe='')}"
            if name in connected:
                self._engine.post(f"{network}/disconnect", {"Container": container.id, "Force": True})
            settings = container.networks[name]
            self._engine.post(f"{network}/connect", {"Container": container.id, "EndpointConfig": settings})
        self._engine.post(f"{path}/update", {"RestartPolicy": container.restart_policy})
        if container.was_running:
            _progress([container], "Starting")
            self._engine.post(f"{path}/start")

    def remove(self) -> None:
        """Removes the containers, and none of their volumes. A cron job may have started one again."""
        for container in self._move.containers:
            with _unless_gone():
                self._engine.delete(f"/containers/{container.id}", v="0", force="1")
                _progress([container], "Removed")


def _in_order(project: Project, containers: Sequence[OldContainer]) -> list[list[OldContainer]]:
    """In groups, each after those with its dependencies. The loader has refused cycles."""
    services = project.all_services
    sorter = TopologicalSorter({each.service: () for each in containers})
    for key, service in services.items():
        sorter.add(key, *service.get("depends_on", ()))
    sorter.prepare()
    groups = []
    while ready := sorter.get_ready():
        sorter.done(*ready)
        groups.append([each for each in containers if each.service in ready])
    return groups


def _progress(containers: Iterable[OldContainer], word: str) -> None:
    for container in containers:
        note(f" Container {container.name} {word} ")


@contextmanager
def _unless_gone() -> Iterator[None]:
    try:
        yield
    except DaemonError as exc:
        if exc.status != HTTPStatus.NOT_FOUND:
            raise

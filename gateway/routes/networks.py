"""The endpoints ``/networks``, which present the networks of the cluster and of this host's engine together.

On a host that uses a cluster network, that network is also a bridge of the local engine, with a label that names
the cluster network. A manager hides those bridges, so that each cluster network appears once. Where the cluster
cannot be asked, as on a worker, a list shows each bridge as its cluster network.

Without a leader, the engine's own networks can still be used, as on any Docker host. This manager's own copy of
the state then tells whether a network is the cluster's. Creating, inspecting or removing a cluster network on a
manager needs a leader.
"""

from collections.abc import Iterable, Sequence
from typing import Any
from urllib.parse import quote

from aiohttp import web

from pyswarm.common.compatibility.formats import encode_spec
from pyswarm.common.docker.labels import NETWORK_LABEL, STACK_LABEL
from pyswarm.common.docker.ownership import is_network_of_project
from pyswarm.common.errors import (
    AlreadyExists,
    InvalidArgument,
    NotAManager,
    NotFound,
    PermissionDenied,
    PyswarmError,
    StillStopping,
    Unavailable,
)
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import ENGINE_NETWORKS, Network, NetworkSpec, Node, Object, Task
from pyswarm.gateway.auth.rights import USER, may_use_engine
from pyswarm.gateway.backend import ASKED, BACKEND, Backend, Route, flag, json_response
from pyswarm.gateway.docker_json import filters, views
from pyswarm.gateway.docker_json.fields import UnknownKeys, decode_json, not_supported, read
from pyswarm.gateway.docker_json.network_inspect import address_status, network_services
from pyswarm.gateway.docker_json.specs import read_network, to_network_spec
from pyswarm.gateway.engine_networks import cluster_network_id, local_networks
from pyswarm.proto.control import calls
from pyswarm.proto.control.client import ControlClient
from pyswarm.proto.v1 import control_pb2 as pb

_SHORT_ID_CHARS = 12
#: The first version of Docker's API that reports how many addresses of a network are in use.
_STATUS_API = (1, 52)


class _NetworkKind(Object, frozen=True):
    """The fields of a request to create a network that decide whether the cluster or the engine creates it."""

    name: str = ""
    driver: str = ""
    scope: str = ""


def cluster_id_of_bridge(local: Iterable[dict[str, Any]], ref: str) -> str:
    """Returns the ID of the overlay network whose local bridge, among the engine's networks ``local``, has the ID
    ``ref``. Returns an empty text if there is no such bridge.

    ``ref`` may be shortened to 12 characters. Clients get bridge IDs from the engine's events and from its own
    socket.
    """
    if len(ref) < _SHORT_ID_CHARS:
        return ""
    return next((cluster_network_id(n) for n in local if n["Id"].startswith(ref) and cluster_network_id(n)), "")


async def control_if_any(backend: Backend) -> ControlClient | None:
    """Returns a client of the local manager, or None if this node is not a manager."""
    try:
        return await backend.control()
    except NotAManager:
        return None


def _as_cluster(local: dict[str, Any]) -> dict[str, Any]:
    """Returns the JSON of an engine's bridge network, changed to look like the overlay network that it stands for
    on this host. It is used where the cluster cannot be asked, as on a worker.
    """
    labels = {k: v for k, v in (local.get("Labels") or {}).items() if not k.startswith("com.pyswarm.")}
    return {**local, "Id": cluster_network_id(local), "Scope": "swarm", "Driver": "overlay", "Labels": labels}


async def listing(request: web.Request) -> web.Response:
    """Lists the networks of the cluster and, if the caller may use the engine, of this host. A worker lists only
    this host's networks. So does a manager without a leader, unless the query has ``whole``, which makes that an
    error, or ``stale``, which reads the manager's own copy of the state. With the filter ``dangling``, a manager
    lists no networks of the cluster.
    """
    backend = request.app[BACKEND]
    text = request.query.get("filters")
    wanted = filters.parse(text, filters.NETWORKS)
    control = await control_if_any(backend)
    if control is not None and flag(request, "stale"):
        control = control.reading(stale=True)
    found: list[dict[str, Any]] = []
    if control is not None and "dangling" not in wanted:
        if "id" in wanted:
            every = await _local_if_any(backend)
            wanted["id"] = [cluster_id_of_bridge(every, ref) or ref for ref in wanted["id"]]
        try:
            found = [views.network(n) for n in await control.list_networks(wanted)]
        except Unavailable:
            if flag(request, "whole"):
                raise
            control = None
    query = f"?filters={quote(text)}" if text else ""
    try:
        local = await local_networks(backend, query, request[ASKED]) if may_use_engine(request) else []
    except PyswarmError as exc:
        if control is None or exc.http_status == 400:
            raise
        # A manager answers for the cluster even when its engine does not.
        local = []
    if control is None:
        return json_response([_as_cluster(n) if cluster_network_id(n) else n for n in local])
    return json_response([n for n in local if not cluster_network_id(n)] + found)


async def create(request: web.Request) -> web.StreamResponse:
    """Creates an overlay network in the cluster, or a network with any other driver in this host's engine."""
    backend = request.app[BACKEND]
    body = await request.read()
    raw = decode_json(body)
    kind = read(raw, _NetworkKind, "network request", UnknownKeys.KEPT).value
    driver, scope, name = kind.driver or "bridge", kind.scope, kind.name
    if driver != "overlay":
        if scope == "swarm":
            raise not_supported(f"a network of scope swarm with driver {driver}")
        if await _cluster_has_network(backend, name):
            raise name_taken_error(name)
        return await backend.forward(request, body)
    if scope not in ("", "swarm"):
        raise InvalidArgument(f"an overlay network has scope swarm, not {scope}")
    if name in ENGINE_NETWORKS:
        raise PermissionDenied(f"operation is not permitted on predefined {name} network")
    control = await backend.control()
    sent = read_network(raw)
    spec = to_network_spec(sent.value)
    if await conflicts_with_engine_network(backend, spec):
        raise name_taken_error(name)
    warnings = list(sent.warnings)
    network = await control.fetch(calls.CREATE_NETWORK, pb.CreateRequest(spec=encode_spec(spec)), warnings.append)
    return json_response({"Id": network.id, "Warning": "; ".join(warnings)}, 201)


def name_taken_error(name: str) -> AlreadyExists:
    """Returns the error for a network name that is already in use."""
    return AlreadyExists(f"network with name {name} already exists")


async def _cluster_has_network(backend: Backend, name: str) -> bool:
    """Returns whether the cluster has a network with this name. Returns False if this node cannot find out, so
    that the engine stays usable without the cluster.
    """
    try:
        control = await control_if_any(backend)
        if control is None:
            return False
        try:
            network: Network | None = await control.get_network(name)
        except Unavailable:
            network = await _last_known(control, name)
        return network is not None and network.spec.name == name
    except PyswarmError:
        return False


async def _last_known(control: ControlClient, ref: str) -> Network | None:
    """Returns the cluster network ``ref`` from this manager's own copy of the state, without asking a leader, or
    None if it is not there.
    """
    try:
        return await control.reading(stale=True).get_network(ref)
    except NotFound:
        return None


async def conflicts_with_engine_network(backend: Backend, spec: NetworkSpec) -> bool:
    """Returns whether this host's engine has a network of its own with the name of the overlay network in
    ``spec``. A network that Docker Compose has created for the project with the name of the spec's stack is no
    conflict, as the node's agent replaces it. Neither is a network of the Docker Swarm that is being taken over.
    """
    own = (n for n in await _local_if_any(backend) if n.get("Scope") != "swarm" and not cluster_network_id(n))
    named = (network for network in own if network["Name"] == spec.name)
    stack = spec.labels.get(STACK_LABEL, "")
    return any(not is_network_of_project(n.get("Labels") or {}, stack) for n in named)


async def _local_if_any(backend: Backend) -> list[dict[str, Any]]:
    """Returns the engine's networks, or an empty list if the engine fails, as the cluster's networks can be used
    without it.
    """
    try:
        return await local_networks(backend)
    except PyswarmError:
        return []


async def find_network(backend: Backend, ref: str, control: ControlClient | None) -> Network | None:
    """Returns the overlay network of the cluster that ``ref`` names. Returns None if ``ref`` names only a network
    of the engine or no network, or if there is no ``control``, the client of a manager.
    """
    if control is None:
        return None
    local = await _local_if_any(backend)
    ref = cluster_id_of_bridge(local, ref) or ref
    own = any(not cluster_network_id(n) and (n["Name"] == ref or n["Id"].startswith(ref)) for n in local)
    try:
        # The engine's networks need no leader: this manager knows whether the cluster has one of that name too.
        network = await (_last_known(control, ref) if own else control.get_network(ref))
    except NotFound:
        return None
    except Unavailable:
        if own or await _last_known(control, ref) is None:
            return None
        raise
    if network is None or ref in (network.id, network.spec.name):
        return network
    # ``ref`` is a prefix, and an engine's network with exactly that name has precedence.
    return None if any(n["Name"] == ref for n in local) else network


async def _is_of_engine_alone(backend: Backend, ref: str) -> bool:
    """Returns whether this host's engine has a network with the name or ID ``ref`` that is not the local bridge of
    an overlay network. Returns False if the engine does not answer.
    """
    try:
        found = await local_networks(backend)
    except PyswarmError:
        return False
    return any(ref in (local["Name"], local["Id"]) and not cluster_network_id(local) for local in found)


async def inspect(request: web.Request) -> web.StreamResponse:
    """Shows a network of the cluster or of this host's engine. A cluster network is shown with the containers that
    this host has on it.
    """
    backend = request.app[BACKEND]
    ref, scope = request.match_info["ref"], request.query.get("scope", "")
    control = await control_if_any(backend)
    network = None if scope == "local" else await find_network(backend, ref, control)
    if network is not None and control is not None:
        return json_response(await _cluster_network_json(request, control, network))
    if scope == "swarm" and control is not None and ref in ENGINE_NETWORKS:
        return json_response(views.predefined_network(ref))
    if scope == "swarm":
        if await _is_of_engine_alone(backend, ref):
            raise NotFound(
                f"The network {ref} cannot be used with services. Only networks scoped to the swarm can be used, "
                "such as those created with the overlay driver."
            )
        raise NotFound(f"network {ref} not found")
    if control is None and (bridge := await _find_bridge(backend, ref)) is not None:
        info = await backend.node.info()
        whole = await backend.engine.get_json(info.engine, f"/networks/{bridge['Id']}", request[ASKED])
        return json_response(_as_cluster(whole))
    _require_known(request)
    return await backend.forward(request)


async def _cluster_network_json(request: web.Request, control: ControlClient, network: Network) -> dict[str, Any]:
    """Returns the JSON of ``network inspect`` for a cluster network: with its peers, the containers on this host
    that the caller may see, and the details that the request's query and API version ask for."""
    tasks = await control.list_tasks({"_network": [network.id]})
    nodes = await control.list_nodes() if tasks else []
    verbose, with_status = flag(request, "verbose"), request[ASKED] >= _STATUS_API
    services = await control.list_services() if verbose or with_status else []
    containers = await _containers(request.app[BACKEND], network)
    if (user := request.get(USER)) is not None and user.stacks:
        # The result is an empty dict even if the host has no bridge, as a bridge may be there for another stack.
        visible = {task.container_name for task in tasks}
        containers = {key: found for key, found in (containers or {}).items() if found.get("Name") in visible}
    view = views.network(network, containers, _peers(tasks, nodes))
    if verbose:
        view["Services"] = network_services(network, services, tasks, nodes)
    if with_status:
        view["Status"] = address_status(network, services, tasks)
    return view


async def _find_bridge(backend: Backend, ref: str) -> dict[str, Any] | None:
    """Returns the JSON of the engine's bridge network that stands for the overlay network ``ref`` on this host, or
    None. ``ref`` is the bridge's name, or a prefix of the bridge's ID or of the overlay network's ID.
    """
    for local in await local_networks(backend):
        cluster_id = cluster_network_id(local)
        if cluster_id and (local["Name"] == ref or local["Id"].startswith(ref) or cluster_id.startswith(ref)):
            return local
    return None


async def _containers(backend: Backend, network: Network) -> dict[str, Any] | None:
    """Returns this host's containers on a cluster network, as the engine shows them. Returns None if the host has
    no bridge for the network, or if the engine fails.
    """
    info = await backend.node.info()
    wanted = quote(f'{{"label":["{NETWORK_LABEL}={network.id}"]}}')
    try:
        for local in await local_networks(backend, f"?filters={wanted}"):
            if cluster_network_id(local) != network.id:
                continue
            whole = await backend.engine.get_json(info.engine, f"/networks/{local['Id']}")
            return dict(whole.get("Containers") or {})
    except PyswarmError:
        # Without the engine, the containers are missing from the answer, but the network is still shown.
        return None
    return None


def _peers(tasks: Sequence[Task], nodes: Sequence[Node]) -> list[dict[str, Any]]:
    """Returns the field ``Peers`` of a network: the short ID and the address of each node that should run one of
    ``tasks``, the network's tasks and standalone containers.
    """
    ids = {task.node_id for task in tasks if task.node_id and task.is_wanted}
    return [
        {"Name": node.id[:12], "IP": node.effective_data_path_addr or node.status.addr}
        for node in nodes
        if node.id in ids
    ]


async def remove(request: web.Request) -> web.StreamResponse:
    """Removes a network of the cluster, or else forwards the request to this host's engine if the caller may use
    it. Refuses to remove only the local bridge that stands for a cluster network.
    """
    backend = request.app[BACKEND]
    control = await control_if_any(backend)
    network = await find_network(backend, request.match_info["ref"], control)
    if network is None or control is None:
        _require_known(request)
        await _refuse_bridge(backend, request.match_info["ref"])
        return await backend.forward(request)
    await _remove_after_its_tasks(control, network.id, backend.clock)
    return web.Response(status=204)


async def _remove_after_its_tasks(control: ControlClient, network_id: str, clock: Clock) -> None:
    """Removes a cluster network, and waits for its stopping tasks for as long as their grace periods allow. Each
    call to the leader waits only for a short time, and the first call's wait serves as a margin.
    """
    deadline_s = None
    while True:
        try:
            return await control.remove_network(network_id)
        except StillStopping:
            if deadline_s is None:
                timeouts_s = [
                    task.stop_timeout_s
                    for task in await control.list_tasks()
                    if any(attachment.network_id == network_id for attachment in task.networks)
                ]
                deadline_s = clock.monotonic() + max(timeouts_s, default=0.0)
            elif clock.monotonic() >= deadline_s:
                raise


def _require_known(request: web.Request) -> None:
    """Raises NotFound if the caller may not use the engine. It is called for a network that is not the cluster's,
    whose existence such a caller must not learn.
    """
    if not may_use_engine(request):
        raise NotFound(f"network {request.match_info['ref']} not found")


async def _refuse_bridge(backend: Backend, ref: str) -> None:
    """Raises an error if ``ref`` names a bridge network of the engine that stands for an overlay network on this
    host. Users may not remove such a bridge, as the node's agent manages it.
    """
    for local in await local_networks(backend):
        if cluster_network_id(local) and (local["Name"] == ref or local["Id"].startswith(ref)):
            # Reached on a worker, or for a bridge that remains of a removed cluster network.
            await backend.control()
            raise PermissionDenied(f"network {ref} belongs to this node's part of a cluster network")


ROUTES = (
    Route("GET", "/networks", listing, "viewer"),
    Route("GET", "/networks/", listing, "viewer"),
    Route("POST", "/networks/create", create, "operator"),
    Route("GET", "/networks/{ref}", inspect, "viewer"),
    Route("DELETE", "/networks/{ref}", remove, "operator"),
)

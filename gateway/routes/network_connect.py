"""Attaches standalone containers to the cluster's networks, for ``docker run --network`` and ``docker network
connect``.

The engine would choose an address that may be in use on another host. So the cluster is first asked to reserve an
address, and the engine is told to use it; the engine still owns the container. Once the engine has answered, the
agent keeps the reservation only while a container has the address. It also releases a reservation for which no
container appears in time.

Programs such as Watchtower and Portainer replace a container by sending back what ``inspect`` has shown for it.
Those settings contain what this module has changed in the first request.
"""

from contextlib import suppress
from typing import Any
from urllib.parse import quote

import msgspec
from aiohttp import web

from pyswarm.common.errors import InvalidArgument, NotFound, PyswarmError
from pyswarm.common.network.interfaces import INTERFACE_OPTION, standalone_egress_interface
from pyswarm.common.nodes.control import CREATE_OR_CONNECT_TIMEOUT_S, AttachOptions, ContainerAttachment
from pyswarm.common.types import ENGINE_NETWORKS
from pyswarm.common.types.task import SHORT_ID_CHARS
from pyswarm.gateway.backend import ASKED, BACKEND, Backend, Route, json_response
from pyswarm.gateway.docker_json.container_requests import (
    ContainerRequest,
    EndpointSettings,
    read_connection,
    read_container,
    read_endpoint,
)
from pyswarm.gateway.docker_json.fields import Body, decode_json
from pyswarm.gateway.engine_networks import cluster_network_id, local_networks
from pyswarm.gateway.routes.networks import cluster_id_of_bridge, control_if_any, find_network
from pyswarm.gateway.versions import Api

#: The first API versions in which the engine takes a MAC address on a network: when a container is created, and
#: when it is connected. Earlier ones ignore it.
_CREATE_API: Api = (1, 44)
_CONNECT_API: Api = (1, 54)
#: The first version in which clients may name several networks when they create a container.
_SEVERAL_API: Api = (1, 44)
#: On a container whose own name servers were replaced by the swarm's resolver: ``RESOLVER=SERVER,SERVER``. It
#: passes those servers on to a container that is made from this container's settings.
_DNS_LABEL = "com.pyswarm.dns"


async def _cluster_network_ref(backend: Backend, ref: str) -> str:
    """Returns the name or ID by which the cluster knows the overlay network ``ref``, or an empty text if ``ref``
    is the engine's own network or unknown.

    A worker cannot look networks up. It returns an unknown ``ref`` unchanged, and learns whether the network
    exists when it reserves an address. A ``ref`` of fewer than 12 characters is not matched against the IDs of the
    engine's networks, because a name such as ``db`` may begin such an ID by chance.
    """
    control = await control_if_any(backend)
    if await find_network(backend, ref, control) is not None:
        return cluster_id_of_bridge(await local_networks(backend), ref) or ref
    for local in await local_networks(backend):
        if local["Name"] == ref or (len(ref) >= SHORT_ID_CHARS and local["Id"].startswith(ref)):
            if not cluster_network_id(local):
                return ""
            return cluster_id_of_bridge([local], ref) or ref
    return ref if control is None and (await backend.node.info()).local_state == "active" else ""


def _after_resolver(resolver: str, servers: tuple[str, ...]) -> tuple[str, ...]:
    """Returns the name servers that follow the swarm's resolver, or all if the resolver is not among them. A
    server before the resolver is the gateway of the internal network on which a container was created.
    """
    return servers[servers.index(resolver) + 1 :] if resolver in servers else servers


def _own_nameservers(config: ContainerRequest) -> tuple[str, ...]:
    """Returns the name servers that the user chose for a container."""
    given = config.host_config.dns
    resolver, _, servers = config.labels.get(_DNS_LABEL, "").partition("=")
    if not servers or resolver not in given:
        return given
    return tuple(dict.fromkeys((*servers.split(","), *_after_resolver(resolver, given))))


def _labels(config: ContainerRequest, options: AttachOptions, attachment: ContainerAttachment) -> dict[str, str]:
    """Returns the labels of a new container, with ``_DNS_LABEL`` if the container has its own name servers."""
    labels = {key: value for key, value in config.labels.items() if key != _DNS_LABEL}
    resolver = attachment.nameservers[-1]
    if servers := _after_resolver(resolver, options.nameservers):
        labels[_DNS_LABEL] = f"{resolver}={','.join(servers)}"
    return labels


def _options(
    network: str, settings: EndpointSettings, name: str, config: ContainerRequest, container_id: str = ""
) -> AttachOptions:
    """Returns the options for reserving a container's address on a cluster network. ``settings`` is the
    container's endpoint config for that network.
    """
    if settings.ipam_config.ipv6_address:
        raise InvalidArgument("networks of the cluster have no IPv6 addresses")
    aliases = (alias for alias in settings.aliases if alias)
    return AttachOptions(
        network=network,
        addr=settings.ipam_config.ipv4_address,
        names=(name.lstrip("/"), *dict.fromkeys(aliases)),
        nameservers=_own_nameservers(config),
        hostname=config.hostname,
        egress=not container_id,
        container_id=container_id,
    )


def _with_reserved_addrs(
    settings: Body[EndpointSettings], attachment: ContainerAttachment, mac: str = ""
) -> dict[str, Any]:
    """Returns the endpoint config ``settings`` with the IP and MAC addresses that the cluster has reserved. A MAC
    address that the user gave, in ``settings`` or as ``mac``, takes precedence.

    ``NetworkID`` is left out, because the engine would look for the cluster's ID among its own networks.
    """
    mac = settings.value.mac_address or mac or attachment.mac
    kept = {key: value for key, value in settings.json.items() if key != "NetworkID"}
    return {**kept, "IPAMConfig": {"IPv4Address": attachment.addr}, "MacAddress": mac}


def _egress_settings(settings: dict[str, Body[EndpointSettings]]) -> dict[str, Any]:
    """Returns a container's endpoint config for the egress network, given those for its own networks."""
    options = {network: given.value.driver_opts for network, given in settings.items()}
    name = standalone_egress_interface(options)
    return {"DriverOpts": {INTERFACE_OPTION: name}} if name else {}


async def create_container(request: web.Request) -> web.StreamResponse:
    """Creates a container in this host's engine. For each cluster network of the container, an address is first
    reserved in the cluster.
    """
    backend = request.app[BACKEND]
    body = await request.read()
    sent = read_container(decode_json(body))
    config, mode = sent.value, sent.value.host_config.network_mode
    endpoints = {name: read_endpoint(given) for name, given in config.networking_config.endpoints_config.items()}
    cluster_refs: dict[str, str] = {}
    # As for the engine, the mode names a network of the container only if there are no endpoints.
    for name in endpoints or [mode]:
        if name in ("", "default", *ENGINE_NETWORKS) or name.startswith("container:"):
            continue
        if known := await _cluster_network_ref(backend, name):
            cluster_refs[name] = known
    if not cluster_refs:
        return await backend.forward(request, body)
    if len(endpoints) > 1 and request[ASKED] < _SEVERAL_API:
        raise InvalidArgument("a container is created on one network; connect it to others with 'network connect'")
    first = mode if mode in endpoints else next(iter(cluster_refs))
    settings = endpoints.get(first) or read_endpoint(None)
    query = f"?{request.rel_url.raw_query_string}"
    creation = _ContainerCreation(backend, query, request[ASKED], _egress_settings(endpoints))
    attachment = None
    if first in cluster_refs:
        options = _options(cluster_refs[first], settings.value, request.query.get("name", ""), config)
        try:
            attachment = await backend.node.attach(options)
        except NotFound:
            del cluster_refs[first]
            if not cluster_refs or request[ASKED] < _SEVERAL_API:
                return await backend.forward(request, body)
    if attachment is not None:
        first_endpoint = {attachment.network: _with_reserved_addrs(settings, attachment, config.mac_address)}
        host = {"NetworkMode": attachment.network, "Dns": list(attachment.nameservers)}
        changes = {
            "HostConfig": (sent.json.get("HostConfig") or {}) | host,
            "Labels": _labels(config, options, attachment),
        }
    else:
        first_endpoint, changes = {first: settings.json} if first in endpoints else {}, {}
    new = {**sent.json, **changes, "NetworkingConfig": {"EndpointsConfig": first_endpoint}}
    others = {name: given for name, given in endpoints.items() if name != first}
    created = await backend.to_the_end(creation.run(new, attachment, others, cluster_refs), "create-attached")
    return json_response(created, 201)


class _ContainerCreation:
    """Creates a container on its first network and connects it to its other networks. After a failure, it removes
    the container again.
    """

    def __init__(self, backend: Backend, query: str, asked: Api, egress_settings: dict[str, Any]) -> None:
        self._backend = backend
        self._query = query
        self._asked = asked
        self._egress_settings = egress_settings

    async def run(
        self,
        body: dict[str, Any],
        attachment: ContainerAttachment | None,
        others: dict[str, Body[EndpointSettings]],
        cluster_refs: dict[str, str],
    ) -> Any:
        """Creates the container that ``body`` describes, connects it to its further networks, and returns the
        engine's response to the creation.

        ``attachment`` is the reservation on the first network, if that is a cluster network. ``others`` has the
        endpoint configs of the further networks, by name. ``cluster_refs`` maps the requested names of cluster
        networks to the cluster's names or IDs. After a failure, the container is removed and ``attachment`` is
        released.
        """
        engine, ask = (await self._backend.node.info()).engine, self._backend.engine.ask_json
        container_id = ""
        try:
            created = await ask(
                engine,
                "POST",
                f"/containers/create{self._query}",
                body,
                timeout_s=CREATE_OR_CONNECT_TIMEOUT_S,
                api=max(self._asked, _CREATE_API),
            )
            container_id = str(created["Id"])
            if attachment is not None and attachment.egress:
                wanted = {"Container": container_id, "EndpointConfig": self._egress_settings}
                await ask(engine, "POST", f"/networks/{attachment.egress}/connect", wanted)
            for name, settings in others.items():
                further_attachment = None
                if name in cluster_refs:
                    with suppress(NotFound):  # the engine may know the network
                        further_attachment = await _attach(
                            self._backend, cluster_refs[name], container_id, settings
                        )
                if further_attachment is not None:
                    await _connect(self._backend, further_attachment, container_id, settings, self._asked)
                else:
                    path = f"/networks/{quote(name, safe='')}/connect"
                    wanted = {"Container": container_id, "EndpointConfig": settings.json}
                    await ask(engine, "POST", path, wanted, api=max(self._asked, _CONNECT_API))
        except BaseException:
            if container_id:
                await ask(engine, "DELETE", f"/containers/{container_id}?force=1&v=1")
            raise
        finally:
            if attachment is not None:
                await _release_if_unused(self._backend, attachment)
        return created


async def connect(request: web.Request) -> web.StreamResponse:
    """Connects an existing container to a network. On a cluster network, an address is first reserved in the
    cluster.
    """
    backend, ref = request.app[BACKEND], request.match_info["ref"]
    body = await request.read()
    known = "" if ref in ENGINE_NETWORKS else await _cluster_network_ref(backend, ref)
    if not known:
        return await backend.forward(request, body)
    container, settings = read_connection(decode_json(body))
    if not container:
        raise InvalidArgument("invalid request: Container is missing")
    try:
        attachment = await _attach(backend, known, container, settings)
    except NotFound:
        return await backend.forward(request, body)
    await backend.to_the_end(
        _connect(backend, attachment, container, settings, request[ASKED]), "connect-attached"
    )
    return web.Response(status=200)


async def _attach(
    backend: Backend, network: str, container: str, settings: Body[EndpointSettings]
) -> ContainerAttachment:
    """Reserves an address on a cluster network for the existing container with the name or ID ``container``."""
    engine = (await backend.node.info()).engine
    shown = await backend.engine.get_json(engine, f"/containers/{quote(container, safe='')}/json")
    config = read_container({**(shown.get("Config") or {}), "HostConfig": shown.get("HostConfig")}).value
    options = _options(network, settings.value, str(shown.get("Name", "")), config, str(shown["Id"]))
    return await backend.node.attach(options)


async def _connect(
    backend: Backend, attachment: ContainerAttachment, container: str, settings: Body[EndpointSettings], asked: Api
) -> None:
    """Has the engine connect a container with its reserved address. Releases the reservation if that fails."""
    new = {"Container": container, "EndpointConfig": _with_reserved_addrs(settings, attachment)}
    engine = (await backend.node.info()).engine
    try:
        path = f"/networks/{attachment.network}/connect"
        await backend.engine.ask_json(
            engine, "POST", path, new, timeout_s=CREATE_OR_CONNECT_TIMEOUT_S, api=max(asked, _CONNECT_API)
        )
    finally:
        await _release_if_unused(backend, attachment)


async def _release_if_unused(backend: Backend, attachment: ContainerAttachment) -> None:
    """Tells the agent that the engine has answered, so that it keeps the reservation only while a container has
    the address. The container may be removed or disconnected before the agent has first seen it.
    """
    # An agent that misses this call releases an unused address later.
    with suppress(PyswarmError):
        await backend.node.detach(attachment.place_id)


async def disconnect(request: web.Request) -> web.StreamResponse:
    """Disconnects a container from a network. An overlay network's ID is translated to the name of the local
    bridge that stands for it in the engine. The node's agent notices the disconnection, and releases the
    container's address.
    """
    backend, ref = request.app[BACKEND], request.match_info["ref"]
    body = await request.read()
    known = await local_networks(backend)
    name = next((n["Name"] for n in known if cluster_network_id(n) == ref and n["Name"] != ref), "")
    if not name:
        return await backend.forward(request, body)
    info = await backend.node.info()
    await backend.engine.ask_json(info.engine, "POST", f"/networks/{name}/disconnect", msgspec.Raw(body or b"{}"))
    return web.Response(status=200)


ROUTES = (
    Route("POST", "/containers/create", create_container),
    Route("POST", "/networks/{ref}/connect", connect),
    Route("POST", "/networks/{ref}/disconnect", disconnect),
)

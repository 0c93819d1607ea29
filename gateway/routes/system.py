"""The endpoints ``/_ping``, ``/version`` and ``/info``. The last two return the engine's response, with the
cluster's information added.
"""

import asyncio
import platform
from pathlib import Path
from typing import Any

from aiohttp import web

from pyswarm.common.docker.architecture import architecture
from pyswarm.common.errors import PyswarmError
from pyswarm.common.nodes.control import NodeInfo
from pyswarm.common.types import Cluster, Node
from pyswarm.common.version import VERSION
from pyswarm.gateway import versions
from pyswarm.gateway.backend import ASKED, BACKEND, OFFERED, Backend, Route, flag, json_response
from pyswarm.gateway.docker_json import views
from pyswarm.gateway.docker_json.certificates import ShownCertificates
from pyswarm.gateway.engine import is_bridge_warning
from pyswarm.gateway.versions import Api

#: How long ``/info`` waits for each attempt to read the cluster; a second attempt reads this manager's own copy of
#: the state. The time is short, because people look at ``/info`` when something hangs.
_CLUSTER_TIMEOUT_S = 3.0
_TWO_MANAGERS = (
    "WARNING: with two managers nothing can be changed while either is down: use one manager, or add a third"
)
#: The sysctls for filtering bridged traffic, which exist if the kernel module is loaded. A node then turns them
#: off globally, and on for each bridge that is not an overlay's. The engine does not know that, and warns.
BRIDGE_SETTINGS = Path("/proc/sys/net/bridge")


async def ping(request: web.Request) -> web.Response:
    """Answers ``/_ping``, with which clients begin, and adds this node's swarm state in the header ``Swarm``."""
    body = None if request.method == "HEAD" else "OK"
    response = web.Response(text=body, content_type="text/plain", charset="utf-8")
    response.headers["Cache-Control"] = "no-cache, no-store, must-revalidate"
    response.headers["Pragma"] = "no-cache"
    if state := await _swarm_state(request.app[BACKEND]):
        response.headers["Swarm"] = state
    return response


async def _swarm_state(backend: Backend) -> str:
    """Returns this node's swarm state for the header ``Swarm``, such as ``active/manager``, or an empty text if
    the daemon does not answer. Clients decide by it which commands their help lists.
    """
    try:
        node = await backend.node.info()
    except PyswarmError:
        return ""
    if node.local_state != "active":
        return node.local_state
    return "active/manager" if node.is_manager else "active/worker"


async def version(request: web.Request) -> web.Response:
    """Shows the engine's version, with pyswarm among the components."""
    backend = request.app[BACKEND]
    info = await backend.node.info()
    try:
        answer = dict(await backend.engine.get_json(info.engine, "/version"))
    except PyswarmError:
        answer = {
            "Version": "unknown (the engine does not answer)",
            "Os": "linux",
            "Arch": architecture(platform.machine()),
            "KernelVersion": platform.release(),
        }
    spoken = {
        "ApiVersion": versions.shown(request[OFFERED]),
        "MinAPIVersion": versions.shown(versions.OLDEST_API),
    }
    component = {"Name": "pyswarm", "Version": info.version or VERSION, "Details": spoken}
    components = [*(answer.get("Components") or []), component]
    return json_response({**answer, "Components": components, **spoken})


async def info(request: web.Request) -> web.Response:
    """Returns the engine's ``/info``, with pyswarm's state in the field ``Swarm`` instead of the state of Docker's
    own swarm mode.
    """
    backend = request.app[BACKEND]
    node = await backend.node.info()
    engine, swarm = await asyncio.gather(
        _engine_info(backend, node, request[ASKED]), _swarm_info(backend, node, stale=flag(request, "stale"))
    )
    if node.local_state != "inactive" and BRIDGE_SETTINGS.exists():
        engine["Warnings"] = [w for w in engine.get("Warnings") or () if not is_bridge_warning(w)] or None
    if swarm.get("Managers") == 2:
        engine["Warnings"] = [*(engine.get("Warnings") or []), _TWO_MANAGERS]
    return json_response({**engine, "Swarm": swarm})


async def _engine_info(backend: Backend, node: NodeInfo, asked: Api) -> dict[str, Any]:
    try:
        return dict(await backend.engine.get_json(node.engine, "/info", asked))
    except PyswarmError as exc:
        return {"OSType": "linux", "Warnings": [f"WARNING: {exc}"]}


async def _swarm_info(backend: Backend, node: NodeInfo, *, stale: bool) -> dict[str, Any]:
    swarm: dict[str, Any] = {
        "NodeID": node.node_id,
        "NodeAddr": node.addr,
        "LocalNodeState": node.local_state,
        "ControlAvailable": node.is_manager,
        "Error": node.error,
        "RemoteManagers": [{"NodeID": "", "Addr": addr} for addr in node.manager_addrs] or None,
    }
    if node.node_id:
        # Not in Docker's API. The managers show a node as ready for a while after its daemon has stopped.
        swarm["Connected"] = node.has_session
    if not node.is_manager:
        return swarm
    try:
        cluster, nodes = await _cluster_and_nodes(backend, node, stale)
    except (PyswarmError, TimeoutError) as exc:
        swarm["Error"] = node.error or str(exc) or "the cluster does not answer"
        if stale:
            return swarm
        try:
            cluster, nodes = await _cluster_and_nodes(backend, node, stale=True)
        except (PyswarmError, TimeoutError):
            return swarm
    managers = [n for n in nodes if n.manager_status is not None]
    swarm["RemoteManagers"] = [
        {"NodeID": n.id, "Addr": n.manager_status.addr} for n in managers if n.manager_status is not None
    ]
    swarm["Nodes"] = len(nodes)
    swarm["Managers"] = len(managers)
    swarm["Cluster"] = views.cluster_info(cluster, ShownCertificates(cluster).of_swarm())
    return swarm


async def _cluster_and_nodes(backend: Backend, node: NodeInfo, stale: bool) -> tuple[Cluster, list[Node]]:
    async with asyncio.timeout(_CLUSTER_TIMEOUT_S):
        control = (await backend.control(node)).reading(stale=stale, timeout_s=_CLUSTER_TIMEOUT_S)
        return await asyncio.gather(control.get_cluster(), control.list_nodes())


ROUTES = (
    Route("GET", "/_ping", ping, "viewer"),
    Route("HEAD", "/_ping", ping, "viewer"),
    Route("GET", "/version", version, "viewer"),
    Route("GET", "/info", info, "viewer"),
)

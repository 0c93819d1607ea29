"""The networks of this host's engine, some of which are the bridges of cluster networks."""

from typing import Any

from pyswarm.common.docker.ownership import cluster_network_of
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.versions import COMMON_API, Api


def standing_for(local: dict[str, Any]) -> str:
    """The id of the cluster network that an engine's network stands for, or empty."""
    return cluster_network_of(local.get("Labels") or {})


async def local_networks(backend: Backend, query: str = "", api: Api = COMMON_API) -> list[dict[str, Any]]:
    info = await backend.node.info()
    found = await backend.engine.get_json(info.engine, f"/networks{query}", api)
    return list(found or [])

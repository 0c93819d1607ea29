"""Lists the networks of this host's engine, and recognizes the bridges among them that stand for cluster
networks.
"""

from typing import Any

from pyswarm.common.docker.ownership import cluster_network_of
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.versions import COMMON_API, Api


def cluster_network_id(local: dict[str, Any]) -> str:
    """Returns the ID of the swarm's overlay network for which ``local``, the JSON of a network in this host's
    engine, is the local bridge. Returns an empty text if it is no such bridge.
    """
    return cluster_network_of(local.get("Labels") or {})


async def local_networks(backend: Backend, query: str = "", api: Api = COMMON_API) -> list[dict[str, Any]]:
    info = await backend.node.info()
    found = await backend.engine.get_json(info.engine, f"/networks{query}", api)
    return list(found or [])

"""Shows containers with the IDs of the cluster's networks, instead of the IDs of the engine's bridges for those
networks.

Clients compare a container's network ID with the network's own. Docker Compose recreates a container if the two
differ.
"""

import re
from typing import Any

import msgspec

from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types.task import SHORT_ID_CHARS
from pyswarm.gateway.backend import Backend
from pyswarm.gateway.engine import MAX_ENGINES
from pyswarm.gateway.engine_networks import cluster_network_id

#: The text is searched, not decoded, as a list of containers may have megabytes.
_NETWORK_ID = re.compile(rb'(?<="NetworkID":")[0-9a-f]{64}(?=")')


async def with_cluster_ids(backend: Backend, engine: str, body: bytes) -> bytes:
    """Returns ``body``, an engine's JSON about one or more containers, with the IDs of overlay networks in its
    ``NetworkID`` fields. The engine knows each overlay network only as a local bridge network with another ID,
    which is replaced.
    """
    ids = backend.network_ids.get(engine, {})
    if any(found.decode() not in ids for found in _NETWORK_ID.findall(body)):
        ids = await _read_ids(backend, engine)
    return _NETWORK_ID.sub(lambda found: ids.get(found[0].decode(), "").encode() or found[0], body)


async def with_engine_ids(backend: Backend, engine: str, filters: str) -> str:
    """Returns the JSON ``filters`` of a container list, with each overlay network's ID in the filter ``network``
    replaced by the ID of the local bridge network that stands for it, if the engine has such a bridge. Malformed
    JSON is returned unchanged, for the engine to reject.
    """
    try:
        raw: Any = msgspec.json.decode(filters)
        wanted = raw["network"]
    except (msgspec.DecodeError, RecursionError, LookupError, TypeError):
        return filters
    ids = await _read_ids(backend, engine)

    def translated(ref: Any) -> Any:
        is_id = isinstance(ref, str) and len(ref) >= SHORT_ID_CHARS
        return next((bridge for bridge, network in ids.items() if is_id and network.startswith(ref)), ref)

    if isinstance(wanted, dict):
        raw["network"] = {translated(ref): chosen for ref, chosen in wanted.items()}
    elif isinstance(wanted, list):
        raw["network"] = [translated(ref) for ref in wanted]
    return msgspec.json.encode(raw).decode()


async def _read_ids(backend: Backend, engine: str) -> dict[str, str]:
    """Fetches, caches and returns a map from each of an engine's network IDs to the ID of the overlay network for
    which that network is the local bridge, or to an empty text. Returns the cached map if the engine fails.
    """
    try:
        listed = await backend.engine.get_json(engine, "/networks")
    except PyswarmError:
        return backend.network_ids.get(engine, {})
    ids = {network["Id"]: cluster_network_id(network) for network in listed or ()}
    remember(backend.network_ids, engine, ids, MAX_ENGINES)
    return ids

"""Stops pyswarm's containers before the host shuts down, which an engine with live-restore does not do."""

import asyncio
from collections.abc import Mapping
from typing import Any

from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.common.docker.foreign import container_name
from pyswarm.common.docker.ownership import is_keeper, is_of_drill, task_of_container

#: The same as the limit of ``pyswarm-shutdown.service``.
_STOP_TIMEOUT_S = 600.0


async def stop_containers(engine_url: str) -> None:
    """Stops all of pyswarm's running containers at once, each with its own stop signal and grace period.

    If a container cannot be stopped, raises EngineError after the other containers have ended.
    """
    client = EngineClient(engine_url)
    try:
        await client.negotiate()
        async with client.call("container_list"):
            running: Any = await client.docker._query_json("containers/json")
        stops = [_stop(engine_url, client.api, container["Id"]) for container in running if _is_ours(container)]
        for error in await asyncio.gather(*stops, return_exceptions=True):
            if error is not None:
                raise error
    finally:
        await client.close()


def _is_ours(container: Mapping[str, Any]) -> bool:
    name, labels = container_name(container["Names"]), container["Labels"] or {}
    return bool(task_of_container(name, labels)) or is_keeper(name, labels) or is_of_drill(name, labels)


async def _stop(engine_url: str, api: tuple[int, int], container_id: str) -> None:
    """Stops a container unless it is gone. Each stop has its own client, as a client has only 100 connections."""
    client = EngineClient(engine_url)
    client.api = api
    try:
        async with client.call("container_stop", timeout_s=_STOP_TIMEOUT_S):
            await client.docker.containers.container(container_id).stop()
    except EngineRefusal as exc:
        if exc.status != 404:
            raise
    finally:
        await client.close()

"""Limits the logs of tasks on an engine that would let them grow without end."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pyswarm.agent.engine.client import EngineClient, EngineRefusal

_LIMITS = {"max-size": "10m", "max-file": "3"}
_PROBE = "pyswarm-log-settings"


class LogRotation:
    """Adds log rotation to the containers of tasks whose logs would otherwise grow without limit.

    The API does not show an engine's ``log-opts``, and a container's own options would replace them. So they are
    read from a probe container that is never started. That happens when they are first needed, and again after the
    connection to the engine was lost.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._probing = asyncio.Lock()
        self._default: Mapping[str, Any] | None = None

    def engine_lost(self) -> None:
        """Forgets the engine's default log settings, which may change when the engine is restarted. Call it when
        the connection to the engine is lost.
        """
        self._default = None

    async def applied_to(self, config: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns a container's configuration, with log rotation added if ``with_rotation`` finds it necessary."""
        async with self._probing:
            if self._default is None:
                self._default = await self._engine_default(config["Image"])
            log_config = with_rotation(config["HostConfig"].get("LogConfig", {}), self._default)
        return {**config, "HostConfig": {**config["HostConfig"], "LogConfig": log_config}}

    async def _engine_default(self, image: str) -> Mapping[str, Any]:
        """Returns the ``LogConfig`` that the engine gives a container by default, by creating and removing a probe
        container.
        """
        containers = self._client.docker.containers
        probe: dict[str, Any] = {"Image": image, "Entrypoint": ["true"], "HostConfig": {"NetworkMode": "none"}}
        # An agent that was killed may have left its probe container behind.
        await self._remove_probe()
        try:
            async with self._client.call("container_create"):
                container = await containers.create(probe, name=_PROBE)
                shown: Mapping[str, Any] = (await container.show())["HostConfig"]["LogConfig"]
                return shown
        finally:
            await self._remove_probe()

    async def _remove_probe(self) -> None:
        with suppress(EngineRefusal):
            async with self._client.call("container_remove"):
                await self._client.docker.containers.container(_PROBE).delete(v=True)


def with_rotation(own: Mapping[str, Any], engine_default: Mapping[str, Any]) -> Mapping[str, Any]:
    """Returns a container's ``own`` ``LogConfig``, with limits added if the container would get ``json-file``
    without ``max-size``. Other drivers rotate logs, or keep them elsewhere. Pure.

    The engine adds its default options to those of a container that has the default driver.
    """
    driver, options = own.get("Type") or engine_default["Type"], own.get("Config") or {}
    is_limited_by_engine = driver == engine_default["Type"] and "max-size" in (engine_default.get("Config") or {})
    if driver != "json-file" or "max-size" in options or is_limited_by_engine:
        return own
    return {"Type": driver, "Config": _LIMITS | options}

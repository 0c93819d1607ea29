"""Limits the logs of tasks on an engine that would let them grow without end."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from pyswarm.agent.engine.client import EngineClient, EngineRefusal

ROTATED = {"Type": "json-file", "Config": {"max-size": "10m", "max-file": "3"}}
_PROBE = "pyswarm-log-settings"


class LogRotation:
    """Adds log rotation to the containers of tasks if the engine's default would let their logs grow without
    limit.

    The API does not show an engine's ``log-opts``, and a container's own options would replace them. So they are
    read from a probe container that is never started. That happens when they are first needed, and again after the
    connection to the engine was lost.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self._probing = asyncio.Lock()
        self._is_unlimited: bool | None = None

    def engine_lost(self) -> None:
        """Forgets the engine's default log settings, which may change when the engine is restarted. Call it when
        the connection to the engine is lost.
        """
        self._is_unlimited = None

    async def applied_to(self, config: Mapping[str, Any]) -> Mapping[str, Any]:
        """Returns a container's configuration with log rotation added if the container has no log settings of its
        own, and the engine's default is ``json-file`` without ``max-size``. Otherwise the configuration is
        returned unchanged.
        """
        if any(config["HostConfig"].get("LogConfig", {}).values()):
            return config
        async with self._probing:
            if self._is_unlimited is None:
                self._is_unlimited = is_unlimited(await self._engine_default(config["Image"]))
            if not self._is_unlimited:
                return config
        return {**config, "HostConfig": {**config["HostConfig"], "LogConfig": ROTATED}}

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


def is_unlimited(log_config: Mapping[str, Any]) -> bool:
    """Returns whether logs with these settings grow without limit, which is so for ``json-file`` without
    ``max-size``. Other drivers rotate logs, or keep them elsewhere.
    """
    return log_config["Type"] == "json-file" and "max-size" not in (log_config.get("Config") or {})

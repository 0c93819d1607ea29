"""Creates and removes what a restore drill has in the engine: its bridge, containers, caches and probe image."""

import asyncio
import json
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple
from urllib.parse import quote

from pyswarm.agent.engine.client import CALL_TIMEOUT_S, EngineClient, EngineRefusal
from pyswarm.agent.engine.idle import create_empty_image
from pyswarm.common.docker.foreign import container_name
from pyswarm.common.docker.ownership import DRILL_OBJECT_LABEL, DRILL_PREFIX, is_of_drill

#: An image without any file.
EMPTY_IMAGE = f"{DRILL_PREFIX}empty:latest"
_MAX_OUTPUT_BYTES = 64 * 1024
_NOT_FOUND = 404
_POLL_S = 0.1


class CommandResult(NamedTuple):
    """The exit code of a command that ran in a container, and the end of its output."""

    exit_code: int
    output: bytes


class EngineDrills:
    """The drills' objects in one engine.

    Do not cancel a call that creates something: the engine would complete it after the drill has cleaned up.
    """

    def __init__(self, client: EngineClient) -> None:
        self._client = client

    async def create_network(self, config: Mapping[str, Any]) -> Mapping[str, Any]:
        """Creates a network, and returns its inspection."""
        created = await self._call("network_create", "POST", "networks/create", data=config)
        shown: Mapping[str, Any] = await self._call("network_inspect", "GET", f"networks/{created['Id']}")
        return shown

    async def create_container(self, name: str, config: Mapping[str, Any]) -> None:
        """Creates a container, and the volumes that it mounts."""
        await self._call("container_create", "POST", "containers/create", params={"name": name}, data=config)

    async def create_empty_image(self) -> None:
        """Creates ``EMPTY_IMAGE``."""
        await create_empty_image(self._client, EMPTY_IMAGE)

    async def run_command(self, container: str, command: Sequence[str], timeout_s: float) -> CommandResult | None:
        """Runs a command in a container. Returns None if the command has not ended after ``timeout_s``; it then
        goes on until the container is removed.
        """
        output = b""
        async with self._client.call("exec_run", timeout_s=timeout_s + CALL_TIMEOUT_S):
            instance = await self._client.docker.containers.container(container).exec(list(command))
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s), instance.start(detach=False) as stream:
                    while (message := await stream.read_out()) is not None:
                        output = (output + message.data)[-_MAX_OUTPUT_BYTES:]
                    # A command can close its output before it ends.
                    while True:
                        shown = await instance.inspect()
                        if not shown["Running"] and shown["ExitCode"] is not None:
                            return CommandResult(int(shown["ExitCode"]), output)
                        await asyncio.sleep(_POLL_S)
        return None

    async def remove_all(self) -> None:
        """Removes everything that any drill has created in the engine."""
        labelled = {"filters": json.dumps({"label": [DRILL_OBJECT_LABEL]})}
        for listed in await self._call(
            "container_list", "GET", "containers/json", params={"all": "1", **labelled}
        ):
            if is_of_drill(container_name(listed["Names"]), listed["Labels"]):
                await self._remove("container_remove", f"containers/{listed['Id']}", force="1", v="1")
        for listed in (await self._call("volume_list", "GET", "volumes", params=labelled))["Volumes"] or ():
            if is_of_drill(listed["Name"], listed["Labels"]):
                await self._remove("volume_remove", f"volumes/{quote(listed['Name'], safe='')}")
        for listed in await self._call("network_list", "GET", "networks", params=labelled):
            if is_of_drill(listed["Name"], listed["Labels"]):
                await self._remove("network_remove", f"networks/{listed['Id']}")
        await self._remove("image_remove", f"images/{EMPTY_IMAGE}")

    async def _call(self, name: str, method: str, path: str, **arguments: Any) -> Any:
        async with self._client.call(name):
            return await self._client.docker._query_json(path, method, **arguments)

    async def _remove(self, name: str, path: str, **params: str) -> None:
        try:
            async with self._client.call(name), self._client.docker._query(path, "DELETE", params=params):
                pass
        except EngineRefusal as exc:
            if exc.status != _NOT_FOUND:
                raise

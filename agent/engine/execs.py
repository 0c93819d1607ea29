"""Starts commands in running containers, and reads the state of such ``exec`` instances."""

import asyncio
from collections.abc import Sequence, Set
from typing import Any
from urllib.parse import quote

from pyswarm.agent.engine.api import ExecProcess
from pyswarm.agent.engine.client import EngineClient, EngineRefusal
from pyswarm.common.errors import NotFound, Unavailable


class EngineExecs:
    """The ``exec`` instances of one engine. ``paused`` has the IDs of the containers that are paused, or about to
    be paused, while their volumes are copied.
    """

    def __init__(self, client: EngineClient, paused: Set[str]) -> None:
        self._client = client
        self._paused = paused
        #: Held while a command is being started. An engine that pauses the container at that moment cannot
        #: unpause it for a long time.
        self.starting = asyncio.Lock()

    async def start(self, container_id: str, command: Sequence[str]) -> str:
        """Starts a command in a container, discarding its output, and returns the ID of the ``exec`` instance."""
        async with self.starting, self._client.call("exec_start"):
            if container_id in self._paused:
                raise Unavailable("the container is paused while its volumes are copied")
            container = self._client.docker.containers.container(container_id)
            instance = await container.exec(list(command), stdout=False, stderr=False)
            await instance.start(detach=True)
            return instance.id

    async def exit_code(self, exec_id: str) -> int | None:
        """Returns the exit code of an ``exec`` instance, or None if its process has not ended."""
        shown = await self._show(exec_id)
        return None if shown["Running"] or shown["ExitCode"] is None else int(shown["ExitCode"])

    async def process(self, exec_id: str) -> ExecProcess | None:
        """Returns the process of an ``exec`` instance, or None if the process has ended. Raises Unavailable if the
        process has not started yet.
        """
        shown = await self._show(exec_id)
        # The engine says "Running" as soon as it begins to start the process, while the PID is still 0.
        if shown["Running"] and shown["Pid"]:
            return ExecProcess(int(shown["Pid"]), str(shown["ContainerID"]))
        if shown["ExitCode"] is None:
            raise Unavailable("the command has not started yet")
        return None

    async def _show(self, exec_id: str) -> Any:
        """Returns the engine's raw inspection of an ``exec`` instance. Raises NotFound for an unknown ID."""
        try:
            async with self._client.call("exec_inspect"):
                return await self._client.docker._query_json(f"exec/{quote(exec_id, safe='')}/json", method="GET")
        except EngineRefusal as exc:
            if exc.status == 404:
                raise NotFound(f"No such exec instance: {exec_id}") from exc
            raise

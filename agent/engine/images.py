"""Finds images on the host, or pulls them with the credentials for their registry.

Each pull has a connection of its own for as long as it lasts. aiodocker's own pull is not used: it would name
another registry in the credentials than the one they were made for.
"""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from weakref import WeakValueDictionary

import aiohttp

from pyswarm.agent.engine.client import EngineClient, EngineRefusal, cannot_connect, error_text
from pyswarm.agent.engine.endpoints import exposed_tcp_ports
from pyswarm.agent.engine.errors import EngineUnavailable, NoSuchImage, PullQueued
from pyswarm.agent.engine.imagestore import Otherwise
from pyswarm.agent.engine.localimages import MAX_REMEMBERED_IMAGES, LocalImages
from pyswarm.agent.engine.pull_limits import PullLimits
from pyswarm.agent.engine.pulls import Pull, Pulls, PullTimeouts, parsed
from pyswarm.agent.engine.versions import manifests_wait
from pyswarm.common.docker.image import with_tag
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types import RegistryAuth

_PULL_TIMEOUT_S = 24 * 3600.0
_POLL_INTERVAL_S = 5.0


class EngineImages:
    """The images of one engine."""

    def __init__(self, client: EngineClient, timeouts: PullTimeouts, local: LocalImages) -> None:
        self._local = local
        self._client = client
        self._pulls = Pulls(timeouts)
        self._limits = PullLimits()
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        #: Images that were on this host when last looked for. Most tasks use one of them.
        self._seen: dict[str, None] = {}
        #: The ids of images that the engine does not know by their names.
        self._ids: dict[str, str] = {}

    async def ensure(self, image: str, auth: RegistryAuth, otherwise: Otherwise | None) -> None:
        """Pulls the image, unless it was on this host when last looked for. One pull of an image at a time."""
        async with self._locks.setdefault(image, asyncio.Lock()):
            if image in self._seen or await self._has(image):
                return
            try:
                await self.pull(image, auth)
            except NoSuchImage as exc:
                if otherwise is None:
                    raise
                if image_id := await otherwise(exc):
                    remember(self._ids, image, image_id, MAX_REMEMBERED_IMAGES)
            if not await self._has(image):
                raise NoSuchImage(image, "the registry gave something else")

    def name_here(self, image: str) -> str:
        """What the engine calls an image."""
        return self._ids.get(image, image)

    async def lost(self, image: str) -> bool:
        """Whether the image was removed from this host since it was last seen."""
        return image in self._seen and not await self._has(image)

    async def tcp_ports(self, image_id: str) -> list[int]:
        """The TCP ports that an image exposes; none if it was removed by force."""
        try:
            async with self._client.call("image_inspect"):
                shown = await self._client.docker.images.inspect(image_id)
        except EngineRefusal as exc:
            if exc.status == 404:
                return []
            raise
        return exposed_tcp_ports((shown.get("Config") or {}).get("ExposedPorts") or ())

    async def _has(self, image: str) -> bool:
        self._seen.pop(image, None)
        try:
            async with self._client.call("image_inspect"):
                await self._client.docker.images.inspect(self.name_here(image))
        except EngineRefusal as exc:
            if exc.status == 404:
                self._ids.pop(image, None)
                return False
            raise
        remember(self._seen, image, None, MAX_REMEMBERED_IMAGES)
        return True

    async def pull(self, image: str, auth: RegistryAuth) -> None:
        """Pulls the image, whatever this host has. Raises NoSuchImage if the registry does not give it."""
        loop = asyncio.get_running_loop()
        if reason := self._limits.refusal(image, auth, loop.time()):
            raise NoSuchImage(image, reason)
        try:
            async with self._local.pulling(image):
                await self._pull(image, auth)
        except NoSuchImage as exc:
            self._limits.note(image, auth, exc.reason, loop.time())
            raise
        self._limits.note(image, auth, "", loop.time())

    async def _pull(self, image: str, auth: RegistryAuth) -> None:
        loop = asyncio.get_running_loop()
        pull = self._pulls.begin(loop.time())
        try:
            async with (
                self._client.call("image_pull", timeout_s=_PULL_TIMEOUT_S),
                aclosing(self._lines(image, auth)) as lines,
            ):
                while (line := await self._next(lines, pull, image)) is not None:
                    told = parsed(line)
                    if reason := str(told.get("error") or ""):
                        raise NoSuchImage(image, error_text(reason))
                    pull.told(told, loop.time())
        except EngineRefusal as exc:
            raise NoSuchImage(image, str(exc)) from exc
        finally:
            self._pulls.end(pull, loop.time())

    async def _next(self, lines: AsyncGenerator[bytes, None], pull: Pull, image: str) -> bytes | None:
        """The next line, or None at the end. Raises NoSuchImage or PullQueued after too long a silence."""
        loop = asyncio.get_running_loop()
        reading = asyncio.ensure_future(anext(lines, None))
        try:
            while True:
                silence = self._pulls.silence(pull, manifests_wait=manifests_wait(self._client.engine_version))
                left_s = silence.end_s - loop.time()
                if left_s <= 0:
                    raise (
                        PullQueued(image, silence.reason) if silence.waits else NoSuchImage(image, silence.reason)
                    )
                # Looked at again now and then, as other pulls may end meanwhile and change how long this one may
                # wait.
                await asyncio.wait([reading], timeout=min(left_s, _POLL_INTERVAL_S))
                if reading.done():
                    return reading.result()
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    async def _lines(self, image: str, auth: RegistryAuth) -> AsyncGenerator[bytes, None]:
        """The engine's progress messages of a pull, line by line."""
        # Without a tag the engine would pull every tag of the image.
        params = {"fromImage": with_tag(image)}
        headers = {"X-Registry-Auth": auth.value} if auth.value else {}
        async with self._client.session() as session:
            path = f"{self._client.base_url}/images/create"
            try:
                async with session.post(path, params=params, headers=headers) as reply:
                    if reply.status == 503:
                        raise EngineUnavailable(f"the engine cannot serve now: {error_text(await reply.text())}")
                    if reply.status >= 400:
                        raise EngineRefusal(error_text(await reply.text()), reply.status)
                    async for line in reply.content:
                        yield line
            except aiohttp.ClientConnectorError as exc:
                raise cannot_connect(self._client.url) from exc

"""Finds images on the host, or pulls them with the credentials for their registry.

Each pull has its own connection. aiodocker's pull is not used, because it would replace the registry's name in the
credentials with another one.
"""

import asyncio
from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from typing import Any
from weakref import WeakValueDictionary

import aiohttp

from pyswarm.agent.engine.client import EngineClient, EngineRefusal, cannot_connect, error_of_reply, error_text
from pyswarm.agent.engine.endpoints import exposed_tcp_ports
from pyswarm.agent.engine.errors import NoSuchImage, PullQueued
from pyswarm.agent.engine.imagestore import Otherwise
from pyswarm.agent.engine.localimages import MAX_REMEMBERED_IMAGES, LocalImages
from pyswarm.agent.engine.pull_limits import PullLimits
from pyswarm.agent.engine.pulls import Pull, Pulls, PullTimeouts, parse_progress
from pyswarm.agent.engine.versions import manifests_wait
from pyswarm.common.causes import ErrorCause
from pyswarm.common.docker.image import with_tag
from pyswarm.common.errors import causes_of
from pyswarm.common.runtime.recent import remember
from pyswarm.common.types import RegistryAuth

_PULL_TIMEOUT_S = 24 * 3600.0
_POLL_INTERVAL_S = 5.0


class EngineImages:
    """Pulls images into one engine, and remembers which images the engine has."""

    def __init__(self, client: EngineClient, timeouts: PullTimeouts, local: LocalImages) -> None:
        self._local = local
        self._client = client
        self._pulls = Pulls(timeouts)
        self._limits = PullLimits()
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        #: Images that were on this host when last looked for. Most tasks use one of them.
        self._seen: dict[str, None] = {}
        #: The engine's image IDs by name, for images that the engine does not know under that name.
        self._ids: dict[str, str] = {}

    async def ensure(self, image: str, auth: RegistryAuth, otherwise: Otherwise | None) -> None:
        """Pulls the image, unless it is on this host or was when last checked. If the pull raises NoSuchImage, the
        fallback ``otherwise``, if given, is called to get the image. Calls for the same image run one at a time.
        """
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
        """Returns the reference by which this engine knows an image: the name itself, or the image's ID if the
        fallback of ``ensure`` has loaded the image without that name.
        """
        return self._ids.get(image, image)

    async def lost(self, image: str) -> bool:
        """Returns whether the image was on this host when last checked, and has been removed since."""
        return image in self._seen and not await self._has(image)

    async def tcp_ports(self, image_id: str) -> list[int]:
        """Returns the TCP ports that an image exposes; an empty list if the image was removed by force."""
        shown = await self._inspected(image_id)
        return exposed_tcp_ports((shown.get("Config") or {}).get("ExposedPorts") or ())

    async def digests(self, image_id: str) -> list[str]:
        """Returns an image's ``RepoDigests``; an empty list if the image was removed by force."""
        return list((await self._inspected(image_id)).get("RepoDigests") or ())

    async def _inspected(self, image_id: str) -> Mapping[str, Any]:
        try:
            async with self._client.call("image_inspect"):
                return await self._client.docker.images.inspect(image_id)
        except EngineRefusal as exc:
            if exc.status == 404:
                return {}
            raise

    async def _has(self, image: str) -> bool:
        """Asks the engine whether it has the image, and remembers the answer."""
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
        """Pulls the image, even if this host has it. Raises NoSuchImage if the registry does not deliver the
        image, or its rate limit has recently refused a pull from the same repository with the same credentials.
        Raises PullQueued if the pull seems to have waited too long for the engine's other pulls.

        If the registry refuses the credentials, the pull is repeated with their fallback.
        """
        try:
            await self._pull_within_limit(image, RegistryAuth(auth.value))
        except NoSuchImage as exc:
            if not auth.fallback or ErrorCause.NO_ACCESS not in causes_of(exc):
                raise
            await self._pull_within_limit(image, RegistryAuth(auth.fallback))

    async def _pull_within_limit(self, image: str, auth: RegistryAuth) -> None:
        loop = asyncio.get_running_loop()
        if reason := self._limits.refusal(image, auth, loop.time()):
            raise NoSuchImage(image, reason)
        try:
            async with self._local.pulling(image):
                await self._pull(image, auth)
        except NoSuchImage as exc:
            self._limits.note(image, auth, exc.reason, loop.time(), exc.engine_status)
            raise
        self._limits.note(image, auth, "", loop.time())

    async def _pull(self, image: str, auth: RegistryAuth) -> None:
        loop = asyncio.get_running_loop()
        pull = self._pulls.begin(loop.time())
        try:
            async with (
                self._client.call("image_pull", timeout_s=_PULL_TIMEOUT_S),
                aclosing(self._progress_lines(image, auth)) as lines,
            ):
                while (line := await self._next_line(lines, pull, image)) is not None:
                    message = parse_progress(line)
                    if reason := str(message.get("error") or ""):
                        raise NoSuchImage(image, error_text(reason))
                    pull.record_progress(message, loop.time())
        except EngineRefusal as exc:
            raise NoSuchImage(image, str(exc), exc.status) from exc
        finally:
            self._pulls.end(pull, loop.time())

    async def _next_line(self, lines: AsyncGenerator[bytes, None], pull: Pull, image: str) -> bytes | None:
        """Returns the next progress line of a pull, or None at its end. Raises NoSuchImage or PullQueued if the
        pull makes no progress for too long.
        """
        loop = asyncio.get_running_loop()
        reading = asyncio.ensure_future(anext(lines, None))
        try:
            while True:
                queues_manifests = manifests_wait(self._client.engine_version)
                pull_deadline = self._pulls.deadline(pull, manifests_wait=queues_manifests)
                left_s = pull_deadline.end_s - loop.time()
                if left_s <= 0:
                    if pull_deadline.is_queued:
                        raise PullQueued(image, pull_deadline.reason)
                    raise NoSuchImage(image, pull_deadline.reason)
                # The deadline is recomputed at intervals, because other pulls may end meanwhile and change it.
                await asyncio.wait([reading], timeout=min(left_s, _POLL_INTERVAL_S))
                if reading.done():
                    return reading.result()
        finally:
            reading.cancel()
            await asyncio.gather(reading, return_exceptions=True)

    async def _progress_lines(self, image: str, auth: RegistryAuth) -> AsyncGenerator[bytes, None]:
        """Starts a pull, and yields the engine's progress messages line by line."""
        # Without a tag the engine would pull every tag of the image.
        params = {"fromImage": with_tag(image)}
        headers = {"X-Registry-Auth": auth.value} if auth.value else {}
        async with self._client.session() as session:
            path = f"{self._client.base_url}/images/create"
            try:
                async with session.post(path, params=params, headers=headers) as reply:
                    if reply.status >= 400:
                        raise error_of_reply(reply.status, error_text(await reply.text()))
                    async for line in reply.content:
                        yield line
            except aiohttp.ClientConnectorError as exc:
                raise cannot_connect(self._client.url) from exc

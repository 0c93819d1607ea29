"""A registry for the simulated swarm, which answers the lookups of clients and of the leader."""

import hashlib
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from aiohttp import web

from pyswarm.common.errors import Unavailable
from pyswarm.common.types.image import WantedImage
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.proto import queries
from support.gateway_fakes import FakeEngineApi
from support.simulated.agents import Network


class Registry:
    """Stands for all registries. It knows only the tags that a test has published."""

    def __init__(self) -> None:
        self.digests: dict[str, str] = {}
        #: The leader's lookups, each with its credentials.
        self.asked: list[WantedImage] = []
        #: Replaces the answers to the leader, if it is set.
        self.refusal: TagLookup | None = None
        self.is_silent = False

    def publish(self, tag: str, release: int) -> str:
        """Points the tag at a release, and returns the tag with that release's digest."""
        self.digests[tag] = f"sha256:{hashlib.sha256(f'{tag} {release}'.encode()).hexdigest()}"
        return f"{tag}@{self.digests[tag]}"

    def look_up(self, image: WantedImage) -> TagLookup:
        self.asked.append(image)
        if self.is_silent:
            raise Unavailable("the engine did not answer within 12 s")
        digest = self.digests.get(image.name)
        return self.refusal or (TagLookup(digest=digest) if digest else TagLookup(error="manifest unknown"))


@contextmanager
def simulated_registry() -> Iterator[Registry]:
    """Yields the registry of the simulated swarms that are made within the block."""
    registry, other_answer = Registry(), Network._answer

    def answer(network: Network, host: Any, query: Any, request: Any) -> Any:
        if query is queries.LOOK_UP_TAG:
            return registry.look_up(request)
        return other_answer(network, host, query, request)

    async def distribution(_engine: FakeEngineApi, request: web.Request) -> web.Response:
        tag, _, digest = request.match_info["name"].removesuffix("/json").partition("@")
        if tag not in registry.digests:
            return web.json_response({"message": "manifest unknown"}, status=404)
        return web.json_response({"Descriptor": {"digest": digest or registry.digests[tag]}})

    with (
        mock.patch.object(Network, "_answer", answer),
        mock.patch.object(FakeEngineApi, "_distribution", distribution),
    ):
        yield registry

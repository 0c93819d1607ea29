"""Fetches images from the nodes that have them, for other nodes that ask this manager.

Each layer stays in the ``layer_cache`` for a while, and is not transferred again meanwhile. The leader says which
nodes have an image, and tells one of them to send it. If that fails, the next node is tried.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence

from pyswarm.common.docker.image_content import ImageContent, configuration_for, content_from_text
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PyswarmError, Unavailable
from pyswarm.common.ids import new_id
from pyswarm.common.runtime.asyncio_tasks import TaskGroupOwner, wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.text import one_line
from pyswarm.common.types import ImageCopy
from pyswarm.manager.tasks.images.layer_cache import CachedImage, LayerCache
from pyswarm.proto.control import calls
from pyswarm.proto.control.base_client import BaseClient
from pyswarm.proto.errors import SessionInvalid
from pyswarm.proto.v1 import control_pb2
from pyswarm.proto.v1 import images_pb2 as pb

log = get_logger("images")

#: How long a node may send nothing. It says every few seconds that its engine still prepares the image.
SILENCE_S = 30.0
_MAX_ERROR_CHARS = 300


class _Order:
    """The state of one transfer of an image that a node was told to send to this manager."""

    def __init__(self, copy: ImageCopy) -> None:
        self.copy = copy
        self.changed = asyncio.Event()
        self.ended = False
        self.failure: PyswarmError | None = None


class ImageSupply:
    """Fetches images from the nodes that have them into this manager's layer cache, so that it can pass them on.

    ``node_id`` is the ID of this manager's own node.
    """

    def __init__(self, layer_cache: LayerCache, leader: BaseClient, node_id: str, clock: Clock) -> None:
        self._layer_cache = layer_cache
        self._leader = leader
        self._node_id = node_id
        self._clock = clock
        # Failures need no handler, because the callers that wait for an image get its error.
        self._tasks = TaskGroupOwner("images", on_failure=lambda _name, _error: None)
        self._fetching: dict[tuple[str, str], asyncio.Task[CachedImage]] = {}
        self._orders: dict[str, _Order] = {}
        #: A function that loads the image with a key from a backup store into the cache. It is used when no node
        #: has the image.
        self.fallback: Callable[[str], Awaitable[CachedImage | None]] | None = None

    async def stop(self) -> None:
        """Cancels all fetches of images from nodes into this manager's cache."""
        await self._tasks.stop()

    async def image(self, name: str, key: str) -> CachedImage:
        """Returns the image from this manager's layer cache, first fetching it from a node or a backup if
        necessary.

        ``key`` is the hash of the wanted content. Without it, only a manager's image of this ``name`` counts.
        Concurrent calls for the same image share one transfer. Raises NotFound if the image is not found, and
        FailedPrecondition or Unavailable if no node could send it.
        """
        found = self._layer_cache.image(key)
        if found is not None:
            return found
        wanted = name, key
        if wanted not in self._fetching:
            task = self._fetching[wanted] = self._tasks.spawn(self._fetch(name, key), "gather")
            task.add_done_callback(lambda _: self._fetching.pop(wanted))
        return await asyncio.shield(self._fetching[wanted])

    async def _fetch(self, name: str, key: str) -> CachedImage:
        """Fetches the image into this manager's cache from the first node that can send it, and returns it. If no
        node has the image and its content hash ``key`` is given, it is looked for in the backups.
        """
        try:
            listed = await self._leader.fetch(calls.FIND_IMAGE, control_pb2.FindImageRequest(name=name, key=key))
            copies = sources(name, key, listed, self._node_id)
        except NotFound:
            if key and self.fallback is not None and (stored := await self.fallback(key)):
                return stored
            raise
        failure: PyswarmError = Unavailable("no node could send the image")
        for copy in copies:
            found = self._layer_cache.image(copy.key)
            try:
                return found or await self._fetch_from(name, copy)
            except PyswarmError as exc:
                log.info("a node did not send an image", image=name, node=copy.hostname, reason=str(exc))
                kind = Unavailable if exc.retryable else FailedPrecondition
                failure = kind(f"{copy.hostname} did not send the image: {exc}")
        raise failure

    async def _fetch_from(self, name: str, copy: ImageCopy) -> CachedImage:
        """Tells the node that ``copy`` names to send its image to this manager, waits for the transfer, and
        returns the cached image.
        """
        order_id, order = new_id(), _Order(copy)
        self._orders[order_id] = order
        try:
            request = control_pb2.GiveImageRequest(
                node_id=copy.node_id, name=name, key=copy.key, manager_id=self._node_id, order_id=order_id
            )
            await self._leader.call(calls.GIVE_IMAGE, request)
            while not order.ended:
                order.changed.clear()
                await wait_at_most(order.changed, self._clock, SILENCE_S)
                if not order.changed.is_set():
                    raise Unavailable(f"it has sent nothing for {SILENCE_S:g} s")
        finally:
            order.ended = True
            del self._orders[order_id]
        found = self._layer_cache.image(copy.key)
        if found is None:
            raise order.failure or Unavailable("the connection broke")
        return found

    # --- what nodes call ---

    async def receive(
        self, node_id: str, first: pb.GivenData, messages: AsyncIterator[pb.GivenData]
    ) -> AsyncGenerator[pb.ReturnedData, None]:
        """Receives an image from a node into the layer cache. Yields one reply, which lists the layers that the
        node must send.

        Raises SessionInvalid if this manager has not asked that node for the image, or no longer waits for it.
        Invalid data and disk errors also raise.
        """
        order = self._orders.get(first.order_id)
        if order is None or order.copy.node_id != node_id:
            raise SessionInvalid("nobody is waiting for this image")
        try:
            _check(first)
            content = described(first.content, order.copy.key)
            lacking = self._layer_cache.lacking(content.layers)
            yield pb.ReturnedData(digests=lacking)
            configuration = await self._receive_layers(order, messages, content, lacking)
            self._layer_cache.put(CachedImage(content.key, configuration, content.layers, order.copy.hostname))
        except PyswarmError as exc:
            order.failure = exc
            raise
        finally:
            order.ended = True
            order.changed.set()

    async def _receive_layers(
        self, order: _Order, messages: AsyncIterator[pb.GivenData], content: ImageContent, lacking: Sequence[str]
    ) -> bytes:
        """Writes the ``lacking`` layers to the cache as they arrive, and returns the image's configuration."""
        configuration, left = b"", set(lacking)
        message = await self._next(order, messages)
        while message is not None:
            if message.configuration:
                configuration = configured(content, message.configuration)
            if not message.layer:
                message = await self._next(order, messages)
                continue
            if message.layer not in left:
                raise InvalidArgument("a layer was sent that is not lacking")
            left.remove(message.layer)
            async with self._layer_cache.adding(message.layer) as layer:
                message = await self._next(order, messages)
                while message is not None and not message.layer and not message.configuration:
                    if message.data:
                        await self._layer_cache.write(layer, message.data, content.layers)
                    message = await self._next(order, messages)
        if left or not configuration:
            raise InvalidArgument("a part of the image is missing")
        return configuration

    async def _next(self, order: _Order, messages: AsyncIterator[pb.GivenData]) -> pb.GivenData | None:
        message = await anext(messages, None)
        if order.ended:
            raise SessionInvalid("nobody is waiting for this image any more")
        order.changed.set()
        if message is not None:
            _check(message)
        return message


def _check(message: pb.GivenData) -> None:
    if message.failure:
        raise FailedPrecondition(one_line(message.failure, _MAX_ERROR_CHARS))


def described(text: bytes, key: str) -> ImageContent:
    """Parses a node's JSON description of an image's platform, configuration and layers. Raises InvalidArgument if
    it is invalid, or if its hash is not ``key``.
    """
    try:
        content = content_from_text(text)
    except ValueError as exc:
        raise InvalidArgument(f"the image's description cannot be read: {exc}") from exc
    if content.key != key:
        raise InvalidArgument("this is another image")
    return content


def configured(content: ImageContent, given: bytes) -> bytes:
    """Returns the image's JSON configuration file to pass on to other nodes. Its settings and layers come from the
    verified ``content``, and only fields such as the history from the file ``given`` by a node.

    Raises InvalidArgument if that file is corrupt.
    """
    try:
        return configuration_for(content, given)
    except ValueError as exc:
        raise InvalidArgument(f"the image's configuration is corrupt: {exc}") from exc


def sources(name: str, key: str, copies: Sequence[ImageCopy], own: str) -> list[ImageCopy]:
    """Returns those of the nodes' ``copies`` of an image that have the content hash ``key``, with the copy of the
    node ``own`` first.

    Without a ``key``, the caller must pass only managers' copies, and the first decides which content is wanted.
    Raises NotFound if no copy has that content.
    """
    if not copies:
        if key:
            raise NotFound(f"no node that answers has the image {name}")
        before = "" if "@" in name else ", and no node had one when the service was created or last updated"
        raise NotFound(f"no manager has an image {name}{before}")
    wanted = key or copies[0].key
    found = [copy for copy in copies if copy.key == wanted]
    if not found:
        hosts = ", ".join(copy.hostname for copy in copies)
        raise NotFound(
            f"the image {name} has changed on {hosts} since the service was created or last updated: "
            "'pyswarm service update --force' takes the new one"
        )
    return sorted(found, key=lambda copy: copy.node_id != own)

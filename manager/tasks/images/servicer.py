"""The Images service: authorizes the downloads of nodes, and limits how many run at once."""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import InvalidArgument, PermissionDenied, Unavailable
from pyswarm.common.security.tls import peer_identity
from pyswarm.common.text import excerpt
from pyswarm.common.types import ImageInfo
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.nodes.streams.hub import StreamHub
from pyswarm.manager.tasks.images.layer_cache import LayerCache
from pyswarm.manager.tasks.images.needs import ImageNeeds
from pyswarm.manager.tasks.images.supply import ImageSupply
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

#: How many layers are sent at once. Further nodes are told to ask another manager, or wait for their turn. A
#: leader leaves them to others earlier, and no node may read more than a few.
MOST_READERS, MOST_OF_A_LEADER, MOST_OF_A_NODE = 8, 2, 2
#: How soon a node reads the first layer of an image, once it knows what that consists of.
BEGINS_S = 2.0


class ImagesServicer(images_pb2_grpc.ImagesServicer):
    """Agents call it. All nodes may (``proto.roles``)."""

    def __init__(
        self,
        supply: ImageSupply,
        layer_cache: LayerCache,
        needs: ImageNeeds,
        store: Store,
        raft: RaftLeadership,
        node_id: str,
        streams: StreamHub,
    ) -> None:
        self._streams = streams
        self._needs = needs
        self._supply = supply
        self._layer_cache = layer_cache
        self._store = store
        self._raft = raft
        self._node_id = node_id
        self._turns = asyncio.Semaphore(MOST_READERS)
        #: How many layers each node reads, or waits to read.
        self._readers: Counter[str] = Counter()
        #: The nodes that are about to read.
        self._coming: set[str] = set()

    async def Describe(self, request: pb.DescribeImageRequest, context: Any) -> Any:
        """What an image consists of."""
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            name = request.image
            if not is_image_reference(name):
                raise InvalidArgument(f'"{excerpt(name)}" is no name of an image, such as shop:1')
            key = request.key or key_for(self._store.view, node_id, request.task_id, name)
            if self._is_busy(node_id):
                return pb.ImageDescription(busy=True)
            image = await self._supply.image(name, key)
            # Many may have waited for the same image.
            if self._is_busy(node_id):
                return pb.ImageDescription(busy=True)
            self._coming.add(node_id)
            asyncio.get_running_loop().call_later(BEGINS_S, self._coming.discard, node_id)
            layers = [
                pb.DescribedLayer(digest=layer, size=self._layer_cache.size(layer)) for layer in image.layers
            ]
            return pb.ImageDescription(
                key=image.key, configuration=image.configuration, layers=layers, giver=image.giver
            )

    def _is_busy(self, node_id: str) -> bool:
        """Whether a node has to ask another manager, as others read here. This host's own node need not."""
        alone = len(self._store.view.nodes.managers()) == 1
        most = MOST_OF_A_LEADER if self._raft.is_leader and not alone else MOST_READERS
        reading = self._readers.total() + len(self._coming - {node_id})
        return reading >= most and node_id != self._node_id

    async def Key(self, request: pb.DescribeImageRequest, context: Any) -> Any:
        """What the name of a task's image means."""
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            return pb.ImageKey(key=key_for(self._store.view, node_id, request.task_id, request.image))

    async def Needed(self, request: pb.NeededImagesRequest, context: Any) -> Any:
        """Which of a node's images it must not remove."""
        async with errors_to_caller(context):
            images = [ImageInfo(id=held.id, key=held.key, names=tuple(held.names)) for held in request.images]
            if not request.last_copy:
                return pb.NeededImages(services=self._needs.needed(images))
            if len(images) != 1:
                raise InvalidArgument("a node removes one image at a time")
            service = await self._needs.last_copy_of(peer_identity(context).node_id, images[0])
            return pb.NeededImages(services={images[0].id: service} if service else {})

    async def Read(self, request: pb.ReadLayerRequest, context: Any) -> AsyncIterator[pb.LayerData]:
        """The bytes of a layer."""
        node_id = peer_identity(context).node_id
        self._readers[node_id] += 1
        self._coming.discard(node_id)
        try:
            async with errors_to_caller(context):
                if self._readers[node_id] > MOST_OF_A_NODE:
                    raise Unavailable("this node reads several layers already")
                pieces = self._layer_cache.read(request.key, request.digest, request.offset)
                async with self._turns, aclosing(pieces):
                    async for piece in pieces:
                        yield pb.LayerData(data=piece)
        finally:
            self._readers -= Counter([node_id])  # which drops a count of 0

    async def Give(self, messages: AsyncIterator[pb.GivenData], context: Any) -> AsyncIterator[pb.ReturnedData]:
        """Carries a node's byte stream, or takes an image from it."""
        first = await anext(messages, pb.GivenData())
        receive = self._streams.open if first.peer or first.service else self._supply.receive
        receiving = receive(peer_identity(context).node_id, first, messages)
        async with errors_to_caller(context), aclosing(receiving) as answers:
            async for answer in answers:
                yield answer


def key_for(view: View, node_id: str, task_id: str, name: str) -> str:
    """The key of the image that a node's task needs; empty if its name meant nothing when the service was made.
    Raises PermissionDenied for tasks of other nodes, and Unavailable while this manager does not know the node."""
    if not task_id:
        raise InvalidArgument("neither a task nor an image was named")
    task = view.tasks.get(task_id)
    # The leader tells a node of its task before all other managers have heard that the task is placed there.
    if task is None or not task.node_id:
        raise Unavailable("this manager does not know the task yet, or no longer")
    if task.node_id != node_id or task.spec.container_spec.image != name:
        raise PermissionDenied(f"no task of node {node_id} needs the image {name}")
    if task.image_key:
        return task.image_key
    # The task was made while a manager had an earlier release, or before any node had the image.
    service = view.services.get(task.service_id)
    specs = (service.spec, service.previous_spec) if service is not None else ()
    keys = (spec.pyswarm.image_key for spec in specs if spec is not None and spec.image == name)
    return next(keys, "")

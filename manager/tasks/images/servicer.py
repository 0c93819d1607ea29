"""The gRPC service through which nodes download images from a manager, upload them, and ask which images they must
keep. It limits how many downloads run at once.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import aclosing
from typing import Any

from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import InvalidArgument, PermissionDenied, Unavailable
from pyswarm.common.security.tls import peer_identity
from pyswarm.common.text import excerpt
from pyswarm.common.types import ImageInfo, Task
from pyswarm.manager.consensus.leading.leadership import RaftLeadership
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.nodes.streams.hub import StreamHub
from pyswarm.manager.resources.volume_records import volume_id
from pyswarm.manager.resources.volume_records.groups import group_of
from pyswarm.manager.tasks.images.layer_cache import LayerCache
from pyswarm.manager.tasks.images.needs import ImageNeeds
from pyswarm.manager.tasks.images.supply import ImageSupply
from pyswarm.proto.errors import errors_to_caller
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

#: How many layers a manager sends at once, how many readers the leader admits if there are other managers, and how
#: many layers one node may read at once. Further nodes are told that this manager is busy, or wait for their turn.
MOST_READERS, MOST_OF_A_LEADER, MOST_OF_A_NODE = 8, 2, 2
#: How long a node counts as a reader after it has got an image's description, before it reads the first layer.
BEGINS_S = 2.0


class ImagesServicer(images_pb2_grpc.ImagesServicer):
    """The gRPC service through which agents download images from a manager, upload them, and ask which they must
    keep.

    Nodes of every role may call it (``proto.roles``).
    """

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
        """Fetches an image into this manager's cache, and returns its content hash, its configuration and its list
        of layers.

        Answers ``busy`` instead if too many nodes are downloading from this manager.
        """
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            name = request.image
            if not is_image_reference(name):
                raise InvalidArgument(f'"{excerpt(name)}" is no name of an image, such as shop:1')
            key = request.key or key_for(self._store.view, node_id, request.task_id, name)
            if self._is_busy(node_id):
                return pb.ImageDescription(busy=True)
            image = await self._supply.image(name, key)
            # Many nodes may have waited for the same image.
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
        """Returns whether so many nodes are downloading here that this node has to ask another manager.

        The node on this manager's own host is never turned away.
        """
        alone = len(self._store.view.nodes.managers()) == 1
        most = MOST_OF_A_LEADER if self._raft.is_leader and not alone else MOST_READERS
        reading = self._readers.total() + len(self._coming - {node_id})
        return reading >= most and node_id != self._node_id

    async def Key(self, request: pb.DescribeImageRequest, context: Any) -> Any:
        """Returns the content hash of the image that a task of the calling node must run. The hash is empty if the
        task's image is not pinned to a node's copy.
        """
        async with errors_to_caller(context):
            node_id = peer_identity(context).node_id
            return pb.ImageKey(key=key_for(self._store.view, node_id, request.task_id, request.image))

    async def Needed(self, request: pb.NeededImagesRequest, context: Any) -> Any:
        """Returns which of the images in the request the calling node must not remove, each with a service that
        needs the image.

        With ``last_copy`` the request names one image, which is refused only if the node has the last copy that
        the swarm could pass on.
        """
        async with errors_to_caller(context):
            images = [ImageInfo(id=held.id, key=held.key, names=tuple(held.names)) for held in request.images]
            if not request.last_copy:
                return pb.NeededImages(services=self._needs.needed(images))
            if len(images) != 1:
                raise InvalidArgument("a node removes one image at a time")
            service = await self._needs.last_copy_of(peer_identity(context).node_id, images[0])
            return pb.NeededImages(services={images[0].id: service} if service else {})

    async def Read(self, request: pb.ReadLayerRequest, context: Any) -> AsyncIterator[pb.LayerData]:
        """Streams the bytes of a cached image layer to the calling node."""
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
        """Receives an image that the calling node was told to send to this manager.

        If the first message names a peer or a service, the call carries a general byte stream instead, which is
        relayed to that other node or passed to that handler on this manager.
        """
        first = await anext(messages, pb.GivenData())
        receive = self._streams.open if first.peer or first.service else self._supply.receive
        receiving = receive(peer_identity(context).node_id, first, messages)
        async with errors_to_caller(context), aclosing(receiving) as answers:
            async for answer in answers:
                yield answer


def key_for(view: View, node_id: str, task_id: str, name: str) -> str:
    """Returns the content hash of the image ``name`` that a node's task needs.

    The hash is empty if the service's image is not pinned to a node's copy. Raises InvalidArgument without a
    ``task_id``, PermissionDenied if the task has another image or neither is on the node nor moves there, and
    Unavailable while this manager does not know the task or where it is placed.
    """
    if not task_id:
        raise InvalidArgument("neither a task nor an image was named")
    task = view.tasks.get(task_id)
    # The leader tells a node of its task before all other managers have heard that the task is placed there.
    if task is None or not task.node_id:
        raise Unavailable("this manager does not know the task yet, or no longer")
    is_for_node = task.node_id == node_id or _moves_to(view, task, node_id)
    if not is_for_node or task.spec.container_spec.image != name:
        raise PermissionDenied(f"no task of node {node_id} needs the image {name}")
    if task.image_key:
        return task.image_key
    # The task was made by a release before 0.3, or before any node had the image.
    service = view.services.get(task.service_id)
    specs = (service.spec, service.previous_spec) if service is not None else ()
    keys = (spec.pyswarm.image_key for spec in specs if spec is not None and spec.image == name)
    return next(keys, "")


def _moves_to(view: View, task: Task, node_id: str) -> bool:
    """Returns whether a volume that the task has to follow is being moved to the node."""
    for op in view.operations.values():
        if op.spec.kind != "move" or op.state.ended:
            continue
        for volume in filter(None, map(view.volumes.get, op.spec.volumes)):
            is_target = volume_id(node_id, volume.spec.name) in op.spec.volumes
            if is_target and (task.service_id, task.slot) in group_of(view, volume).slots:
                return True
    return False

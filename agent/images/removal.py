"""Decides which images of this host a user may remove or prune, so that no service loses an image that no registry
is known to have. A forced removal (``docker rmi --force``) is not checked.

The rules:

- A manager says which images services need. The leader is asked first.
- A prune spares every needed image.
- A user may remove a single needed image unless the manager finds that it is the last copy that the swarm could
  pass on to other nodes. A service that names its image by a registry's digest does not prevent such a removal.
  Removing one of an image's several names is judged by that name alone.
- If a service needs an untagged parent of the removed image, the parents are kept.
- While no manager answers, the images of the tasks that are to run on this node are protected, unless they are
  named by a registry's digest. A user's prune on this host then also spares the images that pyswarm added and that
  no newer image has replaced. Everything else may go, so that an isolated host can free its disk. A prune that the
  leader asks for fails instead.
- No image counts as needed if this node was removed from the swarm.

``cleanup.py`` has the rules for automatic removal.
"""

from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from typing import Any

import grpc
import grpc.aio
from msgspec.structs import replace

from pyswarm.agent.engine import ImageStore
from pyswarm.agent.engine.localimages import ancestors_of
from pyswarm.agent.images.owned import OwnedImages, superseded
from pyswarm.common.docker.image import built_name, with_tag
from pyswarm.common.docker.image_needs import NeededImage, spared
from pyswarm.common.errors import NodeRemoved, PyswarmError, Unavailable
from pyswarm.common.security.tls import TLSIdentity
from pyswarm.common.types import ImageFilter, ImageInfo, ImagesPruned, Task
from pyswarm.common.types.image import RemovalCheck
from pyswarm.proto.errors import error_from_rpc
from pyswarm.proto.v1 import images_pb2 as pb
from pyswarm.proto.v1 import images_pb2_grpc

#: The timeouts for a manager's answer: when it answers from its store, and when it has to ask the other nodes for
#: copies.
NEEDED_TIMEOUT_S, LAST_COPY_TIMEOUT_S = 5.0, 25.0


class ImageRemoval:
    """Prunes this host's images, and checks users' removals of single images, so that the images that services
    need stay.

    ``managers`` returns the managers' addresses with the leader's first, because the leader has the newest
    services, and knows which copies other nodes are removing.
    """

    def __init__(
        self,
        store: ImageStore,
        owned: OwnedImages,
        identity: Callable[[], TLSIdentity],
        managers: Callable[[], Sequence[str]],
    ) -> None:
        self._owned = owned
        self._store = store
        self._identity = identity
        self._managers = managers
        self._tasks: Callable[[], Iterable[Task]] = tuple

    def protect_tasks(self, tasks: Callable[[], Iterable[Task]]) -> None:
        """Sets the function that returns this node's tasks. While no manager answers, the images of those tasks
        that are to run count as needed, unless the images are named by a registry's digest.

        Without a manager, users may remove the images of other services, so that an isolated host can still free
        its disk.
        """
        self._tasks = tasks

    async def prune(self, wanted: ImageFilter) -> ImagesPruned:
        """Removes the images that match the filters, and that no container and no service needs. Raises
        Unavailable if no manager answers.
        """
        return await self._store.prune(wanted, await self._needed(await self._store.every()))

    async def prune_if_any_is_needed(self, wanted: ImageFilter) -> ImagesPruned | None:
        """Prunes the images that match the filters, sparing those that services need. If no image of this host is
        needed, it removes nothing and returns None, so that the caller can use the engine's own prune.

        While no manager answers, two kinds of images count as needed: the images of the tasks that are to run on
        this node, unless they are named by a registry's digest, and the images that pyswarm added and that no
        newer image has replaced.
        """
        images = await self._store.every()
        try:
            needed = await self._needed(images)
        except Unavailable:
            # The host with the other copy of an image may be among the managers that are lost.
            owned = self._owned.names
            newest = owned.keys() - {image.id for image in superseded(images, owned)}
            needed = {image.id: owned[image.id] for image in images if image.id in newest}
            needed |= spared(images, _needs_of(self._tasks()))
        return await self._store.prune(wanted, needed) if needed else None

    async def check(self, ref: str) -> RemovalCheck:
        """Checks whether a user may remove the image with this name or ID from this host.

        In the result, ``needed_by`` names a service that needs this host's copy of the image, or is empty if the
        image may be removed. ``keeps_parents`` says that a service needs one of the image's untagged parents,
        which must then stay.
        """
        found = await self._store.find(ref)
        if found is None:
            return RemovalCheck()
        if name := built_name(ref):
            # Before a new build, compose removes the tag that shows who built this one.
            self._owned.add(found.id, name)
        images = await self._store.every()
        image = ImageInfo(id=found.id, key=found.content.key, names=found.names)
        if with_tag(ref) in image.names and len(image.names) > 1:
            # Only this name is removed, and the content stays.
            image = replace(image, key="", names=(with_tag(ref),))
        ancestors = ancestors_of(image.id, images)
        nameless = [other for other in images if other.id in ancestors and not other.names]
        needed = spared([image, *nameless], _needs_of(self._tasks()))
        with suppress(Unavailable):
            # The quick question comes first, so that an unreachable manager costs only the short timeout.
            needed = await self._needed([image, *nameless])
            if image.id in needed:
                needed[image.id] = (await self._needed([image], last_copy=True)).get(image.id, "")
        if service := needed.pop(image.id, ""):
            return RemovalCheck(needed_by=service)
        return RemovalCheck(keeps_parents=bool(needed))

    async def _needed(self, images: Sequence[ImageInfo], *, last_copy: bool = False) -> dict[str, str]:
        """Asks the managers which of the images have to stay, and returns the name of a service that needs each,
        by image ID.

        With ``last_copy``, ``images`` must be a single image, which has to stay only if it is the last known copy
        that the swarm could pass on to other nodes. Raises Unavailable if no manager gives an answer. The result
        is empty instead if a manager says that this node was removed.
        """
        held = [pb.HeldImage(id=image.id, key=image.key, names=(*image.names, *image.digests)) for image in images]
        request = pb.NeededImagesRequest(images=held, last_copy=last_copy)
        failure: PyswarmError = Unavailable("no manager is known")
        is_removed = False
        for addr in self._managers():
            async with self._identity().channel(addr) as channel:
                stub: Any = images_pb2_grpc.ImagesStub(channel)
                try:
                    timeout_s = LAST_COPY_TIMEOUT_S if last_copy else NEEDED_TIMEOUT_S
                    return dict((await stub.Needed(request, timeout=timeout_s)).services)
                except grpc.aio.AioRpcError as exc:
                    failure = error_from_rpc(exc, addr)
                    is_removed |= isinstance(failure, NodeRemoved)
        if is_removed:
            return {}  # a node that was removed has no services
        raise Unavailable(f"cannot find out which images services need: {failure}; try again later")


def _needs_of(tasks: Iterable[Task]) -> list[NeededImage]:
    """Returns the images that the tasks run or are about to run, except images that are named by a registry's
    digest (``name@sha256:...``).
    """
    needs = []
    for task in tasks:
        if task.is_wanted and not task.is_attachment:
            name = task.spec.container_spec.image
            if "@" not in name:
                needs.append(NeededImage(task.service_name, with_tag(name), task.image_key))
    return needs

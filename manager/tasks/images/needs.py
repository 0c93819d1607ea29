"""Decides which images must stay on their hosts, because a service needs them and no registry is sure to have
them.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import datetime

from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.image_needs import NeededImage, spared
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import ImageInfo, timestamp
from pyswarm.manager.consensus.state import Store, View
from pyswarm.manager.tasks.deployments.history import protected_specs
from pyswarm.manager.tasks.images.holders import is_local, needs_reserve
from pyswarm.manager.tasks.images.placement import needed_as
from pyswarm.manager.tasks.orchestrator.trial import is_on_trial

#: For how long a copy does not count after its node was allowed to remove it.
REMOVING_S = 60.0
#: How long the nodes may take to list their images. Callers wait longer.
LIST_TIMEOUT_S = 20.0


def needs_in(view: View, now: datetime) -> Iterator[NeededImage]:
    """Yields the images without a registry's digest that services use, or would need for a likely rollback.

    A likely rollback is that of a service's update that may still fail, or that of a Compose project to a
    deployment which its history keeps however old it is, such as the last healthy one.
    """
    for service in view.services.values():
        specs = [service.spec]
        tasks = view.tasks.by_service(service.id)
        if service.previous_spec is not None and is_on_trial(service, tasks, view.nodes.get, now):
            specs.append(service.previous_spec)
        for spec in specs:
            if "@" not in spec.image:
                yield NeededImage(service.spec.name, with_tag(spec.image), spec.pyswarm.image_key)
    # These images are identified by key alone, because the name may now belong to a later build.
    yield from (
        NeededImage(spec.name, "", spec.pyswarm.image_key) for spec in filter(is_local, protected_specs(view))
    )


def reserves_in(view: View) -> Iterator[NeededImage]:
    """Yields the registry images of Compose projects of which a manager keeps a spare copy for a failover, once
    for each name under which an engine may list the image.

    Pruning such a copy would be pointless, because it would be pulled again.
    """
    for spec in filter(
        needs_reserve, (*(service.spec for service in view.services.values()), *protected_specs(view))
    ):
        yield from (NeededImage(spec.name, name, "") for name in needed_as(spec.image, ""))


class ImageNeeds:
    """Tells nodes that are about to remove images which of these images a service still needs.

    ``list_images`` returns the images of all nodes.
    """

    def __init__(
        self, store: Store, list_images: Callable[[], Awaitable[Sequence[ImageInfo]]], clock: Clock
    ) -> None:
        self._store = store
        self._list_images = list_images
        self._clock = clock
        #: Until when a node's copy does not count, by the node's id and the image's.
        self._removing: dict[tuple[str, str], float] = {}

    def needed(self, images: Sequence[ImageInfo]) -> dict[str, str]:
        """Returns the ID of each of the ``images`` that a prune must spare, mapped to the name of a service that
        needs it.

        Every copy is spared, because hosts often prune at the same time and any of them may fail.
        """
        view = self._store.view
        return spared(images, [*needs_in(view, timestamp(self._clock.now())), *reserves_in(view)])

    async def last_copy_of(self, node_id: str, image: ImageInfo) -> str:
        """Returns the name of a service that needs the image if this node's copy is the last known one that the
        swarm could pass on, and otherwise an empty string. Of an image that is not pinned to a content hash, the
        swarm passes on only the copies of managers. Images that services name with a registry's digest do not
        count as needed.

        An empty result allows the node to remove the image. A needed copy then no longer counts for other nodes'
        requests for ``REMOVING_S``.
        """
        view = self._store.view
        managers = {node.id for node in view.nodes.managers()}

        def counts(need: NeededImage, holder: str) -> bool:
            # Without a key, the swarm passes on only the images of managers.
            return bool(need.key) or holder in managers

        needs = needs_in(view, timestamp(self._clock.now()))
        met = [need for need in needs if need.is_met_by(image) and counts(need, node_id)]
        if not met:
            return ""
        try:
            async with asyncio.timeout(LIST_TIMEOUT_S):
                listed = await self._list_images()
        except (PyswarmError, TimeoutError):
            listed = ()
        now_s = self._clock.monotonic()
        self._removing = {copy: until_s for copy, until_s in self._removing.items() if now_s < until_s}
        others = [c for c in listed if c.node_id != node_id and (c.node_id, c.id) not in self._removing]
        for need in met:
            if not any(need.is_met_by(other) and counts(need, other.node_id) for other in others):
                return need.service
        self._removing[node_id, image.id] = now_s + REMOVING_S
        return ""

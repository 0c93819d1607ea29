"""Asks nodes and registries for the architectures of images, and stores which nodes cannot run them.
``foreign.py`` has the rules. In a swarm with one architecture, nothing is asked or stored.
"""

import asyncio
import math
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from functools import partial

from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import PyswarmError
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import Node, Service
from pyswarm.common.types.base import timestamp
from pyswarm.common.types.image import ImageInventory, WantedImage
from pyswarm.manager.consensus.state import Store, Transaction
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.tasks.images.builds import is_mixed
from pyswarm.manager.tasks.images.foreign import (
    ImageArchitectures,
    ImageUse,
    PlatformFinding,
    after_round,
    all_uses,
    with_findings,
)
from pyswarm.proto.queries import IMAGE_ARCHITECTURES, IMAGE_INVENTORY

#: How long a user's request waits for the nodes' lists of images. The next round makes up for a late answer.
_INVENTORY_S = 2.0
#: After this time, a registry that has not answered or lacks an image is asked again. The architectures that it
#: names are kept until the service changes, because registries count each question as a pull.
RETRY_S = 300.0
#: The most questions to registries at a time.
_ASKED_AT_ONCE = 8


class PlatformSurvey:
    """Finds the nodes that cannot run images. An instance remembers what registries have answered, so each request
    of a user needs a new one. Every method may raise NotLeader.
    """

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        self._store = store
        self._clock = clock
        self._queries = queries
        #: The architectures that the registry has named for each image, or None if it has not answered, and
        #: until when that counts.
        self._answers: dict[ImageUse, tuple[list[str] | None, float]] = {}

    def doubtful(self, uses: Iterable[ImageUse]) -> list[ImageUse]:
        """Returns those of the images that may be foreign to some node."""
        if not is_mixed(self._store.view.nodes.values()):
            return []
        return [use for use in set(uses) if use.mark and is_image_reference(use.name)]

    async def preview(self, uses: Iterable[ImageUse], spared: Set[str] = frozenset()) -> Callable[[Node], Node]:
        """Returns a function that gives a node the record that ``prepare`` would store for these images. The
        records of the ``spared`` nodes change only if these nodes answer.
        """
        findings = {}
        if doubtful := self.doubtful(uses):
            asked = dict.fromkeys(self._queries.listening())
            answers = await self._queries.ask_all(IMAGE_INVENTORY, asked, at_most_s=_INVENTORY_S)
            findings = await self._judge(doubtful, answers.replies)
            for new in findings.keys() - {use.mark for use in all_uses(self._store.view)}:
                findings[new] = findings[new]._replace(unsure=spared - answers.replies.keys())
        return partial(with_findings, findings=findings, now=timestamp(self._clock.now()))

    async def prepare(self, use: ImageUse, present: Service | None) -> None:
        """Stores which nodes cannot run an image that a new service, or the ``present`` one, is about to get."""
        if not self.doubtful([use]):
            return
        spared = set()
        if present is not None and present.spec.mode.is_global:
            spared = {task.node_id for task in self._store.view.tasks.by_service(present.id) if task.is_wanted}
        await self._change_nodes(await self.preview([use], spared))

    async def refresh(self, uses: Sequence[ImageUse], inventories: Mapping[str, ImageInventory]) -> None:
        """Brings the records of all nodes up to date. ``uses`` are all doubtful images of the swarm, as of before
        the nodes sent their lists of images (``inventories``).
        """
        findings = await self._judge(uses, inventories) if uses else {}
        await self._change_nodes(partial(after_round, findings=findings, now=timestamp(self._clock.now())))

    async def _judge(
        self, uses: Sequence[ImageUse], inventories: Mapping[str, ImageInventory]
    ) -> dict[str, PlatformFinding]:
        """Returns which nodes cannot run each image, by the image's mark."""
        known, now_s = ImageArchitectures(self._store.view, inventories), self._clock.monotonic()
        self._answers = {use: answer for use in uses if (answer := self._answers.get(use)) and now_s < answer[1]}
        unasked = [use for use in uses if use not in self._answers and known.needs_registry(use)]
        for start in range(0, len(unasked), _ASKED_AT_ONCE):
            await asyncio.gather(*map(self._ask_registry, unasked[start : start + _ASKED_AT_ONCE]))
        # A registry may show an image to only one of the services that have it.
        in_registry: dict[str, set[str]] = {}
        for use, (architectures, _) in self._answers.items():
            if architectures is not None:
                in_registry.setdefault(use.mark, set()).update(architectures)
        return {use.mark: known.finding(use, in_registry.get(use.mark)) for use in uses}

    async def _ask_registry(self, use: ImageUse) -> None:
        """Has a manager's engine ask the image's registry, because managers know the credentials anyway."""
        managers = {node.id for node in self._store.view.nodes.managers() if not node.description.engine_error}
        if not (listening := managers.intersection(self._queries.listening())):
            return
        image = WantedImage(name=use.name, auth=use.auth)
        try:
            architectures = await self._queries.ask(min(listening), IMAGE_ARCHITECTURES, image)
        except PyswarmError:
            architectures = None
        self._answers[use] = architectures, math.inf if architectures else self._clock.monotonic() + RETRY_S

    async def _change_nodes(self, change: Callable[[Node], Node]) -> None:
        def update(node_id: str, tx: Transaction) -> None:
            if (present := tx.view.nodes.get(node_id)) is not None:
                tx.update(change(present))

        for node in list(self._store.view.nodes.values()):
            if change(node).foreign_images != node.foreign_images:
                await self._store.update(partial(update, node.id), reason="foreign images of a node")

"""Which nodes have an image, and which of them counts if they have different ones of the same name."""

import asyncio
import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.errors import PyswarmError, Unavailable
from pyswarm.common.image import is_image_reference
from pyswarm.common.imagecontent import is_key
from pyswarm.common.types import ImageCopy, ImageOrder, ImageQuery, Node, Service, ServiceSpec
from pyswarm.manager.nodequery import QueryBroker
from pyswarm.manager.nodequery.broker import Silent
from pyswarm.manager.state import Store
from pyswarm.manager.state.tables import Table

#: The format of services that remember what their images meant, and how long to wait for managers to say that they
#: can read it. Without them, services are stored as in the first release.
REMEMBERING_FORMAT, READERS_S = 2, 0.3
#: In a larger swarm, workers are asked only for what no manager has.
MOST_ASKED = 50
_WHAT_FOLLOWS = "and will run it; nodes without one get the other. 'pyswarm image push {}' gives that to all"
_STAYS_ON_WORKERS = (
    "only workers have the image {}, and other nodes do not get it, as a manager is away or of the first release; "
    "run 'pyswarm service update --force' for this service when that has changed"
)
#: For how long a user waits for nodes that do not answer.
SETTLE_S = 1.0


class Settled(NamedTuple):
    """A service's spec with the key of its image, and warnings for the user."""

    spec: ServiceSpec
    warnings: Sequence[str] = ()


class ImageCopies:
    """Runs on the leader only; every method may raise NotLeader."""

    def __init__(self, store: Store, queries: QueryBroker) -> None:
        self._store = store
        self._queries = queries

    async def settle(self, spec: ServiceSpec, present: Service | None, typed_at: str) -> Settled:
        """Finds out what the image of a service means, when the service is created or may get a new image.
        ``typed_at`` is the manager that the user talks to."""
        image = spec.image
        if present is not None and not _may_be_new(spec, present.spec):
            return Settled(_with_key(spec, present.spec.pyswarm.image_key))
        if "@" in image or not is_image_reference(image):
            # A registry's digest says it already; an invalid name is refused later.
            return Settled(_with_key(spec, ""))
        copies = await self.everywhere(image, typed_at)
        key = copies[0].key if copies and await self._can_be_stored() else ""
        said = difference(image, copies)
        warnings = [f"{said}, {_WHAT_FOLLOWS.format(image)}"] if said else []
        if copies and not key and self._is_worker(copies[0].node_id):
            warnings.append(_STAYS_ON_WORKERS.format(image))
        return Settled(_with_key(spec, key), warnings)

    def _is_worker(self, node_id: str) -> bool:
        node = self._store.view.nodes.get(node_id)
        return node is not None and node.manager_status is None

    async def everywhere(self, name: str, typed_at: str) -> list[ImageCopy]:
        """The nodes with an image of that name, the one that counts first. Nodes that are between two sessions are
        waited for until ``is_decided``."""
        search = _Search(self._store, self._queries, name, SETTLE_S)
        while True:
            managers, workers = search.listening()
            few = len(managers) + len(workers) <= MOST_ASKED
            copies = await search.ask(managers + workers if few else managers)
            if not copies and not few:
                copies = await search.ask(workers)
            if is_decided(copies, managers, typed_at) or not await search.more_listen():
                return in_order(copies, managers, typed_at)

    async def _can_be_stored(self) -> bool:
        try:
            async with asyncio.timeout(READERS_S):
                await self._store.require_readers(REMEMBERING_FORMAT)
        except (PyswarmError, TimeoutError):
            return False
        return True

    async def find(self, name: str, key: str) -> list[ImageCopy]:
        """The nodes with an image of that name, those to take it from first at the beginning. Workers are only
        asked for the image with a certain ``key`` that no manager has. If it has lost its name everywhere, as
        another one was built, all are asked for it by its key. If none has it, the search waits for nodes that
        it would ask and that are between two sessions."""
        search = _Search(self._store, self._queries, name)
        while True:
            managers, workers = search.listening()
            copies = await search.ask(managers)
            if key and not any(copy.key == key for copy in copies):
                copies += await search.ask(workers)
            if key and not any(copy.key == key for copy in copies):
                copies += await search.ask(managers + workers, key)
            found = any(key in ("", copy.key) for copy in copies)
            if found or not await search.more_listen(managers_only=not key):
                return in_order(copies, managers)

    async def give(self, node_id: str, manager_id: str, order_id: str, name: str, key: str) -> None:
        """Has a node send an image to a manager. Raises its error, or Unavailable."""
        manager = self._store.view.nodes.find(manager_id)
        if manager.manager_status is None:
            raise Unavailable(f"the address of the manager {manager_id} is not known yet; try again")
        order = ImageOrder(name=name, key=key, addr=manager.manager_status.addr, order_id=order_id)
        await self._queries.ask(node_id, "image.give", msgspec.msgpack.encode(order))


class _Search:
    """One search for the images of a name. A node that has answered a question does not get it again."""

    def __init__(self, store: Store, queries: QueryBroker, name: str, at_most_s: float = math.inf) -> None:
        self._store = store
        self._queries = queries
        self._name = name
        self._at_most_s = at_most_s
        #: By the key that was asked for and the node's id; None if the node has no such image.
        self._answers: defaultdict[str, dict[str, ImageCopy | None]] = defaultdict(dict)
        self._listeners: set[str] = set()

    def listening(self) -> tuple[list[str], list[str]]:
        """The managers and the workers that can be asked now."""
        # A node that was removed listens until its connection ends. It is not asked, and is no newcomer either.
        self._listeners = set(self._queries.listening())
        nodes = self._store.view.nodes
        found = [node for node_id in self._listeners if (node := nodes.get(node_id)) is not None]
        managers = [node.id for node in found if node.manager_status is not None]
        return managers, [node.id for node in found if node.manager_status is None]

    async def more_listen(self, *, managers_only: bool = False) -> bool:
        """Waits for a node that has come back since ``listening``. Returns False once none is expected to."""
        nodes = self._store.view.nodes.values()
        left_out = {node.id for node in nodes if node.manager_status is None} if managers_only else set()
        return await self._queries.more_listen(self._listeners | left_out)

    async def ask(self, node_ids: Sequence[str], key: str = "") -> list[ImageCopy]:
        """What these nodes have. Those that do not answer, or have an older release, count as having nothing."""
        known = self._answers[key]
        unasked = [node_id for node_id in node_ids if node_id not in known]
        if unasked:
            query = msgspec.msgpack.encode(ImageQuery(name=self._name, key=key))
            questions = dict.fromkeys(unasked, query)
            answers = await self._queries.ask_all("image.find", questions, at_most_s=self._at_most_s)
            if any(isinstance(error, Silent) for error in answers.failed.values()):
                # Silent nodes get further questions, and waiting in full for each would outlast the caller.
                self._at_most_s = SETTLE_S
            answered = (node_id for node_id in unasked if not isinstance(answers.failed.get(node_id), Unavailable))
            known.update(dict.fromkeys(answered))
            known.update((copy.node_id, copy) for copy in _copies(answers.bodies, self._store.view.nodes))
        return [copy for node_id in node_ids if (copy := known.get(node_id)) is not None]


def _copies(bodies: Mapping[str, bytes], nodes: Table[Node]) -> Iterable[ImageCopy]:
    for node_id, body in bodies.items():
        try:
            copy = msgspec.msgpack.decode(body, type=ImageCopy)
        except UNREADABLE_DATA:
            continue
        node = nodes.get(node_id)
        if node is not None and is_key(copy.key):
            yield replace(copy, node_id=node_id, hostname=node.description.hostname or node_id)


def _with_key(spec: ServiceSpec, key: str) -> ServiceSpec:
    return replace(spec, pyswarm=replace(spec.pyswarm, image_key=key))


def _may_be_new(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Whether the service may get another image: an update that is forced takes a new one of the same name."""
    old, new = present.task_template, spec.task_template
    return (new.container_spec.image, new.force_update) != (old.container_spec.image, old.force_update)


def in_order(copies: Iterable[ImageCopy], managers: Collection[str], first: str = "") -> list[ImageCopy]:
    """Sorts copies by how much they count. A worker cannot replace what a manager has. Among managers, those where
    the image was made or loaded come before those that got it from the swarm, and then the manager ``first``."""

    def rank(copy: ImageCopy) -> tuple[bool, bool, bool, str, str]:
        return copy.node_id not in managers, copy.from_swarm, copy.node_id != first, copy.hostname, copy.node_id

    return sorted(copies, key=rank)


def is_decided(copies: Iterable[ImageCopy], managers: Collection[str], first: str) -> bool:
    """Whether the answers of these managers are enough: ``first`` is among them, and one has an image of its own.
    No worker's image could count then, and a further manager's only by the order of their names."""
    return first in managers and any(copy.node_id in managers and not copy.from_swarm for copy in copies)


def difference(name: str, copies: Sequence[ImageCopy]) -> str:
    """Says which copies are not the same as the first one, which counts; empty if all are. Those that came from
    the swarm are replaced anyway."""
    others = [copy.hostname for copy in copies if copy.key != copies[0].key and not copy.from_swarm]
    have = "has" if len(others) == 1 else "have"
    return f"{', '.join(others)} {have} another image {name} than {copies[0].hostname}" if others else ""

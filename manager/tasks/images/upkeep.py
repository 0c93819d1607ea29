"""The leader's loop that copies images to nodes and has old images removed. ``placement.py`` has the rules.

It keeps a second copy of images, sends a service's image to the nodes with standby copies of its volumes, has
nodes remove images that newer images have replaced, and notices images that no node has or that a node cannot run.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from itertools import islice

from msgspec.structs import replace

from pyswarm.common.docker.image import with_tag
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.types import (
    ImageArrival,
    Node,
    NodeState,
    Service,
    Task,
    TaskState,
    Volume,
    timestamp,
)
from pyswarm.common.types.deployment import Deployment
from pyswarm.common.types.failures import FailedObject
from pyswarm.common.types.image import COMING, ImageInventory, WantedImage
from pyswarm.common.types.node import NodeImage
from pyswarm.manager.access.registries import credentials_for, login_for
from pyswarm.manager.consensus.state import Event, Store, StoreLoop, Transaction, View
from pyswarm.manager.consensus.state.containment import Contain, no_containment
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.groups import groups_in
from pyswarm.manager.tasks.deployments.history import protected_specs, recorded_specs
from pyswarm.manager.tasks.images.builds import architecture_of, unmarked_builds
from pyswarm.manager.tasks.images.foreign import all_uses
from pyswarm.manager.tasks.images.holders import is_local, needs_reserve, source_tags
from pyswarm.manager.tasks.images.needs import needs_in
from pyswarm.manager.tasks.images.placement import (
    CopyPlan,
    Demand,
    missing_keys,
    needed_as,
    plan_copies,
    records,
    removable,
)
from pyswarm.manager.tasks.images.saving import SavingNeed, plan_saving, saving_needs, unmet_needs
from pyswarm.manager.tasks.images.survey import PlatformSurvey
from pyswarm.proto.queries import FETCH_IMAGES, IMAGE_INVENTORY, REMOVE_IMAGES, SAVE_IMAGES

#: The time between two rounds: its base, its increase for each node, and its limit. Regular rounds are needed
#: because images also come and go without a change in the store, as by a prune.
INTERVAL_S, INTERVAL_PER_NODE_S, MAX_INTERVAL_S = 30.0, 1.0, 120.0
#: The delay of a round after a change, and its increase for each node, because all nodes are asked. Meanwhile new
#: tasks get their nodes, whose copies count.
DELAY_S, DELAY_PER_NODE_S = 3.0, 0.2
#: Extra time for the nodes' answers. Engines take long to inspect many images for the first time, and to remove
#: large images.
_INVENTORY_EXTRA_S, _REMOVE_EXTRA_S = 5.0, 15.0
#: The most services that one round marks with their architecture, which keeps the transaction small. The next
#: round continues.
_MARKED_AT_ONCE = 50


class ImageUpkeep:
    """Asks the nodes for their images, tells nodes to fetch the copies that a failover would need, and has images
    removed that newer images have replaced.

    It has no state of its own, because the nodes report which transfers are under way. Every method may raise
    NotLeader.
    """

    def __init__(self, store: Store, queries: QueryBroker) -> None:
        self._store = store
        self._queries = queries

    async def copy_for(self, service_names: Collection[str]) -> list[ImageArrival]:
        """Tells nodes to fetch the copies of these services' images that are missing for a failover, and returns
        the transfers that a user should wait for.

        The result has the transfers that are under way, and those that have failed.
        """
        if not any(demand.spec.name in service_names for demand in _demands(self._store.view)):
            return []
        return (await self.copy(await self.inventories(), service_names)).arrivals

    async def inventories(self) -> Mapping[str, ImageInventory]:
        """Asks the ready nodes for their lists of images, and returns the answers by node ID.

        Services and recorded deployments may be pinned to the content of an image. The method also stores with
        each node which of these images the node has.
        """
        asked = {node.id: None for node in self._store.view.nodes.values() if _can_be_asked(node)}
        replies = (await self._queries.ask_all(IMAGE_INVENTORY, asked, _INVENTORY_EXTRA_S)).replies
        view = self._store.view
        nodes = {node.id: node for node in view.nodes.values()}
        replies = {node_id: reply for node_id, reply in replies.items() if node_id in nodes}
        for node_id, images in records(nodes, replies, _local_keys(view), source_tags(nodes.values())).items():
            if images != nodes[node_id].images:
                await self._record(node_id, images)
        return replies

    async def _record(self, node_id: str, images: tuple[NodeImage, ...]) -> None:
        def change(tx: Transaction) -> None:
            if (node := tx.view.nodes.get(node_id)) is not None:
                tx.update(replace(node, images=images))

        await self._store.update(change, reason="images of a node")

    async def mark_builds(self) -> None:
        """Stores the CPU architecture (``build_architecture``) in the specs of services whose image ``pyswarm
        compose`` has built, and that a release before 0.5 has stored without that field.

        One call changes at most ``_MARKED_AT_ONCE`` services. The change is not a service update, so no task is
        replaced and no job runs.
        """

        def change(tx: Transaction) -> None:
            for service, architecture in list(islice(unmarked_builds(tx.view), _MARKED_AT_ONCE)):
                extras = replace(service.spec.pyswarm, build_architecture=architecture)
                tx.update(replace(service, spec=replace(service.spec, pyswarm=extras)))

        if any(unmarked_builds(self._store.view)):
            await self._store.update(change, reason="builds of services")

    async def copy(
        self,
        inventories: Mapping[str, ImageInventory],
        service_names: Collection[str] | None = None,
        contain: Contain = no_containment,
    ) -> CopyPlan:
        """Tells nodes to fetch the copies of the named services' images that are missing for a failover, and
        returns the plan. ``inventories`` are the nodes' lists of images, by node ID.

        Without ``service_names`` it covers all services, and the images that rollbacks of Compose projects need.
        """
        view = self._store.view
        nodes = {node.id: node for node in view.nodes.values()}
        demands = [d for d in _demands(view, contain) if service_names is None or d.spec.name in service_names]
        if service_names is None:
            demands += _for_rollbacks(view, demands)
        of_known_nodes = {node_id: inventory for node_id, inventory in inventories.items() if node_id in nodes}
        plan = plan_copies(demands, nodes, of_known_nodes)
        await self._queries.ask_all(FETCH_IMAGES, plan.orders)
        return plan

    async def save(
        self, inventories: Mapping[str, ImageInventory], now: datetime, unmet_before: Collection[SavingNeed] = ()
    ) -> frozenset[SavingNeed]:
        """Tells nodes which images to keep saved outside their engines, where no prune finds them. Returns what
        the nodes cannot save. ``unmet_before`` is the result of the last call.
        """
        view = self._store.view
        machines = {node.id: architecture_of(node) for node in view.nodes.values()}
        needs = saving_needs(set(needs_in(view, now)), machines, inventories)
        orders = plan_saving(needs, inventories)
        await self._queries.ask_all(SAVE_IMAGES, orders)
        return frozenset(unmet_needs(needs, inventories, orders, unmet_before))

    async def remove_superseded(self, inventories: Mapping[str, ImageInventory]) -> None:
        """Tells nodes to remove the images that pyswarm has put there and that newer images have replaced, unless
        a service, rollback or task anywhere in the swarm needs them.

        The images of a Compose project's older deployments are removed only from nodes that are low on disk space.
        """
        if not any(inventory.superseded for inventory in inventories.values()):
            return
        needed = set[str]().union(*(needed_as(name, key) for name, key in set(_in_use(self._store.view))))
        recorded = (needed_as(spec.image, spec.pyswarm.image_key) for spec in recorded_specs(self._store.view))
        wanted = needed.union(*recorded)
        orders = {}
        for node_id, inventory in inventories.items():
            if image_ids := removable(inventory, needed if inventory.is_low_on_space else wanted):
                orders[node_id] = image_ids
        await self._queries.ask_all(REMOVE_IMAGES, orders, _REMOVE_EXTRA_S)


class ImageLoop(StoreLoop):
    """The leader's loop that copies and removes the nodes' images, soon after a relevant change and at an
    interval.
    """

    name = "images"

    def __init__(self, store: Store, clock: Clock, queries: QueryBroker) -> None:
        super().__init__(store, clock)
        self._upkeep = ImageUpkeep(store, queries)
        self._survey = PlatformSurvey(store, clock, queries)
        self._due_s = 0.0
        #: The content hashes of the pinned images of services and recorded deployments that no node had in the
        #: last round.
        self.missing: frozenset[str] = frozenset()
        #: The needed images that the nodes could not save in the last round.
        self.unsaved: frozenset[SavingNeed] = frozenset()

    async def begin(self, view: View) -> None:
        self._due_s, self.missing, self.unsaved = self._soon_s(), frozenset(), frozenset()

    def retry(self, failed: Sequence[FailedObject]) -> None:
        self._due_s = 0.0

    def handle(self, event: Event) -> None:
        if _image_fields(event.old) != _image_fields(event.new):
            self._due_s = min(self._due_s, self._soon_s())

    async def tick(self) -> None:
        if self.clock.monotonic() >= self._due_s:
            # The keys are read first, because a service that is created meanwhile may have an image that the
            # answers lack.
            keys, doubtful = _local_keys(self.store.view), self._survey.doubtful(all_uses(self.store.view))
            inventories = await self._upkeep.inventories()
            nodes = {node.id: node for node in self.store.view.nodes.values()}
            self.missing = missing_keys(keys, self.missing, nodes, inventories) if inventories else frozenset()
            is_copying = await self._act_on(inventories)
            with self.retries.contain(FailedObject("step", "architectures")):
                if inventories:
                    await self._survey.refresh(doubtful, inventories)
            interval_s = min(INTERVAL_S + INTERVAL_PER_NODE_S * len(nodes), MAX_INTERVAL_S)
            self._due_s = self._soon_s() if is_copying else self.clock.monotonic() + interval_s
        self.wake_in(self._due_s - self.clock.monotonic())

    async def _act_on(self, inventories: Mapping[str, ImageInventory]) -> bool:
        """Has the nodes save, copy and remove images. Returns whether any copy is under way.

        Saving and removing each fail as a whole, because the nodes would delete the images of a skipped service.
        """
        contain, is_copying = self.retries.contain, False
        with contain(FailedObject("step", "builds")):
            await self._upkeep.mark_builds()
        with contain(FailedObject("step", "saving")):
            self.unsaved = await self._upkeep.save(inventories, timestamp(self.clock.now()), self.unsaved)
        with contain(FailedObject("step", "copying")):
            plan = await self._upkeep.copy(inventories, contain=contain)
            is_copying = any(arrival.state == COMING for arrival in (*plan.arrivals, *plan.background))
        with contain(FailedObject("step", "removal")):
            await self._upkeep.remove_superseded(inventories)
        return is_copying

    def _soon_s(self) -> float:
        return self.clock.monotonic() + DELAY_S + DELAY_PER_NODE_S * len(self.store.view.nodes)


def _image_fields(obj: object) -> object:
    """Returns the fields of a stored object that affect where images are or should be, so that a change can be
    detected.
    """
    if isinstance(obj, Service):
        return obj.spec_version, obj.spec.pyswarm.image_key
    if isinstance(obj, Deployment):
        return obj.state
    if isinstance(obj, Task):
        is_copied = obj.image_key or PROJECT_LABEL in obj.service_labels
        return (is_copied and obj.status.state.rank >= TaskState.READY.rank) or None
    if isinstance(obj, Node):
        return _can_be_asked(obj), obj.manager_status is None
    return (obj.replication.any_standby_id or None) if isinstance(obj, Volume) else None


def _can_be_asked(node: Node) -> bool:
    return node.status.state is NodeState.READY


def _local_keys(view: View) -> set[str]:
    """Returns the content hashes of the images that are pinned to a node's copy instead of a registry's digest,
    for all services and for the recorded deployments of Compose projects.
    """
    specs = (*(service.spec for service in view.services.values()), *recorded_specs(view))
    return {spec.pyswarm.image_key for spec in specs if is_local(spec)}


def _demands(view: View, contain: Contain = no_containment) -> Iterator[Demand]:
    """Yields a ``Demand`` (an image, with the nodes of its service's tasks and standby volumes) for each service
    whose image the swarm copies to further nodes.

    These are the services whose image is pinned to a node's copy, those with a standby copy of a volume, and the
    services of Compose projects for which a manager keeps a spare copy of the registry image.
    """
    groups, standbys = groups_in(view), dict[str, set[str]]()
    for volume in view.volumes.values():
        if node_id := volume.replication.any_standby_id:
            for service_id in groups.of_volume(volume).services:
                standbys.setdefault(service_id, set()).add(node_id)
    for service in view.services.values():
        with contain(FailedObject("service", service.id)):
            spec = service.spec
            if is_local(spec):
                image = WantedImage(name=with_tag(spec.image), key=spec.pyswarm.image_key)
            elif service.id in standbys or needs_reserve(spec):
                image = WantedImage(name=spec.image, auth=credentials_for(view, spec.image, service.pull_auth))
            else:
                continue
            task_nodes = {task.node_id for task in view.tasks.by_service(service.id) if task.is_wanted}
            yield Demand(image, spec, task_nodes, standbys.get(service.id, ()))


def _for_rollbacks(view: View, demands: Collection[Demand]) -> list[Demand]:
    """Returns a ``Demand`` (a request for copies on further nodes) for the images that rollbacks of Compose
    projects need, and that ``demands`` does not cover.

    Only the deployments count that a project's history keeps however old they are, such as the last healthy one.
    """
    known = {demand.image.key or demand.image.name for demand in demands}
    found = []
    for spec in protected_specs(view):
        if is_local(spec):
            image = WantedImage(name=with_tag(spec.image), key=spec.pyswarm.image_key, is_for_rollback=True)
        elif needs_reserve(spec):
            image = WantedImage(name=spec.image, auth=login_for(view.cluster, spec.image))
        else:
            continue
        if (image.key or image.name) not in known:
            found.append(Demand(image, spec))
    return found


def _in_use(view: View) -> Iterator[tuple[str, str]]:
    """Yields the name and content hash of each image that a service, a rollback, or a task that was not told to
    stop may still need. The hash is empty if the image is not pinned to a node's copy.

    Stopped services and jobs count too.
    """
    for service in view.services.values():
        for spec in filter(None, (service.spec, service.previous_spec)):
            yield spec.image, spec.pyswarm.image_key
        if service.pulled_image:
            yield service.pulled_image, ""
    yield from ((spec.image, spec.pyswarm.image_key) for spec in protected_specs(view))
    # After a paused update, tasks may be older than the previous spec.
    yield from ((t.spec.container_spec.image, t.image_key) for t in view.tasks.values() if t.is_wanted)

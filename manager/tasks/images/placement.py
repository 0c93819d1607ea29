"""Decides which nodes get a copy of an image, and which images the leader tells a node to remove. Pure.

- A node with a standby (a copy of a volume that is ready to take over) gets the images of the services that would
  fail over to it.
- An image that is pinned to a node's copy, and so may be in no registry, is kept on at least ``COPIES`` nodes if
  enough are suitable. The image on a standby's node counts.
- A manager keeps a spare copy of a Compose project's registry image, so that the image survives the loss of any
  host with a task.
- Such a second or spare copy goes to a node of a suitable architecture. The preferred nodes have a task of the
  service, meet its constraints, are active, and have an earlier build, in that order. But a spare copy never goes
  to a node with a task of the service.
- A node is told to remove an image only if a newer image has taken its name, and nothing needs it.
"""

import zlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.architecture import can_run
from pyswarm.common.docker.image import name_in_store, repository_of, source_tags_in, with_tag
from pyswarm.common.types import ImageArrival, ImageInfo, Node, NodeAvailability, NodeState, ServiceSpec
from pyswarm.common.types.image import COMING, FAILED, ImageInventory, WantedImage
from pyswarm.common.types.node import NodeImage
from pyswarm.manager.tasks.images.builds import architecture_of
from pyswarm.manager.tasks.images.holders import holders, needs_reserve
from pyswarm.manager.tasks.scheduler import constraints

#: On how many nodes an image should be at least, if it is pinned to a node's copy and so may be in no registry.
COPIES = 2


class Demand(NamedTuple):
    """A service's need for copies of its image: the image, the service's spec, the IDs of the nodes with its
    tasks, and the IDs of the nodes that keep a standby copy of its volumes for a failover.
    """

    image: WantedImage
    spec: ServiceSpec
    task_nodes: Collection[str] = ()
    standby_nodes: Collection[str] = ()


class CopyPlan(NamedTuple):
    """The images that nodes should fetch, and the state of the transfers.

    ``orders`` has the images to fetch, by node ID. ``arrivals`` has the copies that are on their way, including
    the newly ordered, and the failures that leave a copy missing. ``background`` has the same for managers' spare
    copies of registry images, for which no user waits.
    """

    orders: dict[str, list[WantedImage]]
    arrivals: list[ImageArrival]
    background: list[ImageArrival]


def reference(name: str) -> str:
    """Returns an image's name as an engine lists it: ``repository@digest`` if it has a digest, else
    ``repository:tag``.
    """
    return f"{repository_of(name)}@{name.partition('@')[2]}" if "@" in name else with_tag(name)


def identifiers(image: ImageInfo) -> set[str]:
    """Returns everything by which a service may refer to the image: the hash of its content, its names and its
    registry digests.
    """
    return {image.key, *image.names, *image.digests} - {""}


def needed_as(name: str, key: str) -> set[str]:
    """Returns the identifiers by which to look for an image among the nodes' images: its content hash ``key`` if
    there is one, and otherwise the names under which an engine may list ``name``.

    A name with a digest has two such forms, because a host that got the image from the swarm lists it under a
    ``from-swarm`` tag.
    """
    return {key} if key else {reference(name), name_in_store(name)}


def removable(inventory: ImageInventory, needed: set[str]) -> list[str]:
    """Returns the IDs of the images that a node may remove: pyswarm has put them there, a newer image has taken
    their name, and none of their content hash, names and digests is in ``needed``.
    """
    old = set(inventory.superseded)
    return [image.id for image in inventory.images if image.id in old and needed.isdisjoint(identifiers(image))]


def records(
    nodes: Mapping[str, Node],
    inventories: Mapping[str, ImageInventory],
    keys: Collection[str],
    known_tags: Mapping[str, tuple[str, ...]],
) -> dict[str, tuple[NodeImage, ...]]:
    """Returns the value to store as ``Node.images`` for each node that has sent its list of images
    (``inventories``), by node ID.

    Only images whose content hash is in ``keys`` are recorded. Each gets the tags that identify the source files
    from which ``pyswarm compose`` built it. These tags come from ``known_tags`` and from the managers' lists,
    because only managers build.
    """
    tags = dict(known_tags)
    for node_id in sorted(inventories):
        if nodes[node_id].manager_status is not None:
            for image in inventories[node_id].images:
                if found := source_tags_in(image.names):
                    tags[image.key] = found
    recorded = {}
    for node_id, inventory in inventories.items():
        own_keys = {image.key for image in inventory.images if image.key in keys}
        recorded[node_id] = tuple(NodeImage(key=key, source_tags=tags.get(key, ())) for key in sorted(own_keys))
    return recorded


def missing_keys(
    keys: Collection[str], before: Collection[str], nodes: Mapping[str, Node], answered: Collection[str]
) -> frozenset[str]:
    """Returns those of the images' content hashes ``keys`` that no node is recorded to have.

    While a ready node is not among those that have ``answered``, a hash counts only if it was already missing
    ``before``.
    """
    is_certain = all(node.id in answered for node in nodes.values() if node.status.state is NodeState.READY)
    unheld = frozenset(keys) - holders(nodes.values()).keys()
    return unheld if is_certain else unheld.intersection(before)


def plan_copies(
    demands: Iterable[Demand], nodes: Mapping[str, Node], inventories: Mapping[str, ImageInventory]
) -> CopyPlan:
    """Returns the plan of which nodes should fetch which images, so that the image of each service in ``demands``
    is on enough nodes for a failover.

    Only nodes that have sent their list of images (``inventories``) are told to fetch one. A copy that these lists
    report as on its way is not ordered again.
    """
    planner = _Planner(nodes, inventories)
    demands = list(demands)
    # Standbys come first, because a standby's copy also serves as the second copy.
    for demand in demands:
        planner.supply_standbys(demand)
    for demand in demands:
        if demand.image.key:
            planner.add_copies(demand)
    awaited = dict(planner.shown)
    for demand in demands:
        if needs_reserve(demand.spec):
            planner.add_reserve(demand)
    background = [arrival for copy, arrival in planner.shown.items() if copy not in awaited]
    return CopyPlan(planner.orders, list(awaited.values()), background)


def _can_take(node: Node, made_for: str) -> bool:
    """Returns False if the node is known to refuse an image of that CPU architecture."""
    machine = architecture_of(node)
    return not machine or can_run(machine, made_for)


class _Planner:
    """Decides for ``plan_copies`` which nodes are told to fetch which images, from an index of the nodes that have
    or are fetching each image.

    ``orders`` collects the images to fetch by node ID, and ``shown`` the transfers to report.
    """

    def __init__(self, nodes: Mapping[str, Node], inventories: Mapping[str, ImageInventory]) -> None:
        self._nodes = nodes
        self._inventories = inventories
        self.orders: dict[str, list[WantedImage]] = {}
        self.shown: dict[tuple[str, str], ImageArrival] = {}
        #: The ids of the nodes that have an image, by each of its identifiers.
        self._holders: dict[str, set[str]] = {}
        self._sizes_bytes: dict[str, int] = {}
        #: The CPU architecture of each image, by its key.
        self._made_for: dict[str, str] = {}
        #: By the image's key or else its name, and the node's id.
        self._arrivals: dict[str, dict[str, ImageArrival]] = {}
        for node_id, inventory in inventories.items():
            for image in inventory.images:
                if image.key and image.architecture:
                    self._made_for[image.key] = image.architecture
                for identifier in identifiers(image):
                    self._sizes_bytes[identifier] = image.size_bytes
                    self._holders.setdefault(identifier, set()).add(node_id)
            for arrival in inventory.arrivals:
                self._arrivals.setdefault(arrival.key or arrival.name, {})[node_id] = arrival
        # One late answer is no reason for a third copy.
        for node in nodes.values():
            if node.id not in inventories and node.status.state is NodeState.READY:
                for recorded in node.images:
                    self._holders.setdefault(recorded.key, set()).add(node.id)

    def supply_standbys(self, demand: Demand) -> None:
        """Plans a fetch of the service's image on each node that keeps a standby copy of the service's volumes,
        lacks the image, and has sent its list of images. A fetch that is under way or has failed is only reported.

        An image that is pinned to a node's copy is skipped while no node has it. It is also skipped for a node of
        another architecture, which would run another image of that name.
        """
        image = demand.image
        having = self._holder_ids(image)
        if image.key and not having:
            return
        made_for = self._made_for.get(image.key)
        for node_id in sorted(set(demand.standby_nodes).intersection(self._inventories) - having):
            if made_for is None or _can_take(self._nodes[node_id], made_for):
                self._order(node_id, image)

    def add_copies(self, demand: Demand) -> None:
        """Plans a fetch of the service's image on one more suitable node, if some node has the image but fewer
        than ``COPIES`` nodes do.
        """
        having = self._holder_ids(demand.image)
        if 0 < len(having) < COPIES:
            self._order_for_one(demand.image, self._candidates(demand, having))

    def add_reserve(self, demand: Demand) -> None:
        """Plans a spare copy of a service's registry image on a manager without a task of the service, unless
        enough copies exist.

        Only managers pass on an image with a digest, so a manager must still have it whichever host of a task is
        lost. Nothing is planned until some node has the image, because its size is unknown until then, and tasks
        need the bandwidth.
        """
        having = self._holder_ids(demand.image)
        managers = {node.id for node in self._nodes.values() if node.manager_status is not None}
        kept = having & managers
        if not having or len(kept) >= COPIES or (len(having) >= COPIES and kept - set(demand.task_nodes)):
            return
        candidates = [node_id for node_id in self._candidates(demand, having) if node_id in managers]
        # A host with a task gets the image anyway.
        self._order_for_one(demand.image, [node_id for node_id in candidates if node_id not in demand.task_nodes])

    def _order_for_one(self, image: WantedImage, candidates: Sequence[str]) -> None:
        """Plans a fetch of the image on the first of the ``candidates`` (node IDs) on which no fetch has failed,
        unless the image is already on its way to a candidate.

        If the fetch has failed on all candidates, these failures are reported in the plan instead.
        """
        arrivals = self._arrivals.get(image.key or image.name, {})
        states = {node_id: arrival.state for node_id, arrival in arrivals.items()}
        coming = [node_id for node_id in candidates if states.get(node_id) == COMING]
        untried = [node_id for node_id in candidates if states.get(node_id) != FAILED]
        for node_id in coming or untried[:1] or candidates:
            self._order(node_id, image)

    def _holder_ids(self, image: WantedImage) -> set[str]:
        return set[str]().union(
            *(self._holders.get(identifier, ()) for identifier in needed_as(image.name, image.key))
        )

    def _candidates(self, demand: Demand, having: set[str]) -> Sequence[str]:
        """Returns the IDs of the nodes that could get a copy of the service's image, the best first. They have
        sent their list of images, are not among the nodes ``having`` the image, and have a CPU architecture to run
        it.

        The best nodes have a task of the service, meet its constraints, are active, and have an earlier build, in
        that order.
        """
        built_for = demand.spec.pyswarm.build_architecture or self._made_for.get(demand.image.key)
        architectures = {built_for} if built_for else {architecture_of(self._nodes[node_id]) for node_id in having}
        rules = constraints.readable(demand.spec.task_template.placement.constraints)
        # An earlier build has most of the layers.
        with_name = self._holders.get(demand.image.name, ())

        def rank(node: Node) -> tuple[bool, bool, bool, bool, int]:
            return (
                node.id not in demand.task_nodes,
                not constraints.fits(rules, node),
                node.spec.availability is not NodeAvailability.ACTIVE,
                node.id not in with_name,
                zlib.crc32(f"{demand.image.name} {node.id}".encode()),
            )

        others = (self._nodes[node_id] for node_id in self._inventories.keys() - having)
        able = (node for node in others if any(_can_take(node, made_for) for made_for in architectures))
        return [node.id for node in sorted(able, key=rank)]

    def _order(self, node_id: str, image: WantedImage) -> None:
        """Plans a fetch of the image on the node, unless a transfer to it is under way or has failed. The new or
        existing transfer is reported in the plan.
        """
        arrivals = self._arrivals.setdefault(image.key or image.name, {})
        if node_id not in arrivals:
            arrivals[node_id] = ImageArrival(state=COMING)
            size_bytes = max(
                self._sizes_bytes.get(identifier, 0) for identifier in needed_as(image.name, image.key)
            )
            self.orders.setdefault(node_id, []).append(replace(image, size_bytes=size_bytes))
        hostname = self._nodes[node_id].display_name
        self.shown[node_id, image.key or image.name] = replace(
            arrivals[node_id], node_id=node_id, hostname=hostname, name=image.name, key=image.key
        )

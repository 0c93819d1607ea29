"""Decides to which nodes an image is *foreign*, which means that their processors cannot run it. This concerns the
images whose platforms are not in their service's spec, in a swarm with several CPU architectures. Pure.

1. An image is not foreign to a node on which a task runs it, so that no task loses its host.
2. A node that has the service's image uses that copy, so the copy's architecture decides.
3. Any other node needs an image that it can run: the service's image from another node, the registry's image, or
   its own image of that name.
4. A node's emulators count, except for an image from another node, which it would refuse. An image that no node
   can run is not foreign to the nodes that have it.
5. An image of which nothing is known is foreign to no node.
6. All these images are foreign to a new node, until the leader has looked at them for that node.
7. If the answer of a node or of the registry is missing, the node's record stays as it is for an image in use. A
   new image is judged without that answer, unless a silent node would lose its task of a global service.
"""

from collections.abc import Collection, Iterator, Mapping, Set
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.architecture import can_run
from pyswarm.common.types import GivenAuth, Node, RegistryAuth, ServiceSpec, TaskState
from pyswarm.common.types.image import ImageInventory
from pyswarm.manager.access.registries import credentials_for
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.history import recorded_specs
from pyswarm.manager.tasks.images.builds import architecture_of, is_mixed
from pyswarm.manager.tasks.images.holders import holders
from pyswarm.manager.tasks.images.placement import identifiers, needed_as
from pyswarm.manager.tasks.scheduler.platforms import PlatformNeeds

#: How long a node's record keeps an image that no service has. The record is written before the service is stored.
UNUSED_KEPT = timedelta(minutes=10)


class ImageUse(NamedTuple):
    """The image of one version of a service's spec, with the credentials for its registry."""

    name: str
    key: str
    #: The ``PlatformNeeds.image_mark``, which is empty if the spec has the image's platforms.
    mark: str
    auth: RegistryAuth
    spec_version: int


class PlatformFinding(NamedTuple):
    """The IDs of the nodes that are not known to run an image, and of those for which an answer is missing."""

    foreign: Set[str]
    unsure: Set[str] = frozenset()


def use_of(view: View, spec: ServiceSpec, auth: GivenAuth, spec_version: int = 0) -> ImageUse:
    """Returns the image of a spec. ``auth`` is the service's own credentials, which may be empty."""
    credentials = credentials_for(view, spec.image, auth)
    mark = PlatformNeeds.of_service(spec).image_mark
    return ImageUse(spec.image, spec.pyswarm.image_key, mark, credentials, spec_version)


def all_uses(view: View) -> Iterator[ImageUse]:
    """Yields the images of all services, and of the specs to which they can be rolled back."""
    for service in view.services.values():
        yield use_of(view, service.spec, service.pull_auth, service.spec_version)
        if service.previous_spec is not None:
            yield use_of(view, service.previous_spec, service.previous_pull_auth, service.spec_version)
    for spec in recorded_specs(view):
        yield use_of(view, spec, GivenAuth())


def as_newcomer(view: View, node: Node, now: datetime) -> Node:
    """Returns a node that has just reported its platform for the first time, with the images that are foreign to
    it until the leader has looked at them.
    """
    if not is_mixed([*view.nodes.values(), node]):
        return node
    return replace(node, foreign_images={use.mark: now for use in all_uses(view) if use.mark})


class ImageArchitectures:
    """The architectures of the nodes' images, from the lists of images that the nodes have sent."""

    def __init__(self, view: View, inventories: Mapping[str, ImageInventory]) -> None:
        self._machines = {node.id: architecture_of(node) for node in view.nodes.values() if architecture_of(node)}
        self._inventories = inventories
        self._recorded = holders(view.nodes.values())
        running = (task for task in view.tasks.values() if task.status.state is TaskState.RUNNING)
        self._running = {(PlatformNeeds.of_task(task).image_mark, task.node_id) for task in running}
        #: The architecture of each copy, by each identifier of the image and the node's ID.
        self._copies: dict[str, dict[str, str]] = {}
        for node_id in inventories.keys() & self._machines.keys():
            for image in inventories[node_id].images:
                for identifier in identifiers(image):
                    made_for = image.architecture or self._machines[node_id]
                    self._copies.setdefault(identifier, {})[node_id] = made_for

    def needs_registry(self, use: ImageUse) -> bool:
        """Returns whether it depends on the image's registry which nodes can run the image."""
        exact = self._copies_of(use.name, use.key)
        return not exact or bool(self.foreign_to(use, ()) - exact.keys())

    def finding(self, use: ImageUse, in_registry: Collection[str] | None) -> PlatformFinding:
        """Returns which nodes cannot run the image. ``in_registry`` is None if its registry has not answered."""
        exact, foreign = self._copies_of(use.name, use.key), self.foreign_to(use, in_registry or ())
        unsure = foreign - self._inventories.keys()
        if in_registry is None:
            is_only_in_registry = not exact and not use.key
            unsure |= set(self._machines) if is_only_in_registry else foreign - exact.keys()
        return PlatformFinding(foreign, unsure)

    def foreign_to(self, use: ImageUse, in_registry: Collection[str]) -> set[str]:
        """Returns the IDs of the nodes that cannot run the image. ``in_registry`` are the architectures for which
        its registry has it.
        """
        exact, named = self._copies_of(use.name, use.key), self._copies_of(use.name, "")
        obtainable = {*exact.values(), *in_registry}
        if not obtainable:
            return set()
        able = set()
        for node_id, machine in self._machines.items():
            own = {exact[node_id]} if node_id in exact else {*in_registry, named.get(node_id, "")}
            choices = own if node_id in exact else own | obtainable
            is_native = any(can_run(machine, made_for) for made_for in choices)
            is_emulated = not own.isdisjoint(self._inventories.get(node_id, ImageInventory()).emulated)
            if is_native or is_emulated or (use.mark, node_id) in self._running:
                able.add(node_id)
        return self._machines.keys() - (able or exact.keys())

    def _copies_of(self, name: str, key: str) -> dict[str, str]:
        """Returns the architecture of each node's copy of an image, by node ID. If only silent nodes have the
        image, it is taken to have their architecture.
        """
        found: dict[str, str] = {}
        for identifier in needed_as(name, key):
            found |= self._copies.get(identifier, {})
        silent = self._machines.keys() & self._recorded.get(key, frozenset())
        return found or {node_id: self._machines[node_id] for node_id in silent}


def with_findings(node: Node, findings: Mapping[str, PlatformFinding], now: datetime) -> Node:
    """Returns the node with its record brought up to date for some images, whose findings are given by mark."""
    images = dict(node.foreign_images)
    for mark, finding in findings.items():
        if node.id in finding.unsure:
            continue
        if node.id in finding.foreign:
            images[mark] = now
        else:
            images.pop(mark, None)
    return replace(node, foreign_images=images)


def after_round(node: Node, findings: Mapping[str, PlatformFinding], now: datetime) -> Node:
    """Returns the node with its record brought up to date, where ``findings`` cover all images in use. The times
    in the record stay, so that a round without news stores nothing.
    """
    images = {}
    for mark in with_findings(node, findings, now).foreign_images:
        noted_at = node.foreign_images.get(mark, now)
        if mark in findings or abs(now - noted_at) < UNUSED_KEPT:
            images[mark] = noted_at
    return replace(node, foreign_images=images)

"""Searches the nodes for an image, and pins a service's image to one content by storing its *key*, a hash of the
image's layers and configuration.

- An image with a registry's digest needs no key.
- A service gets a key when it is created, when its image's name changes, and when its update is forced, provided
  that a node has the image. ``choice.py`` decides which node's image counts.
- An update that names the same image again takes a new build of it, but not a leftover older build.
- Any other update, except a rollback, keeps the key. It may warn that the user's host has a new build.
"""

import asyncio
import math
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.docker.image_content import is_key
from pyswarm.common.errors import NotFound, Unavailable
from pyswarm.common.types import ImageCopy, ImageOrder, ImageQuery, Node, Service, ServiceSpec
from pyswarm.common.types.image import INCOMPLETE_REMEDY
from pyswarm.manager.consensus.state import Store
from pyswarm.manager.consensus.state.tables import Table
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.nodes.queries.broker import NodeUnreachable
from pyswarm.manager.tasks.images.builds import build_architecture, is_mixed
from pyswarm.manager.tasks.images.choice import difference, in_order, is_decided, is_newer_than_tasks, is_outdated
from pyswarm.proto.queries import FIND_IMAGE, GIVE_IMAGE

#: The most nodes that ``ImageCopies.everywhere`` asks all at once. In a larger swarm, it asks workers only for an
#: image that no manager has.
MOST_ASKED = 50
_STAYS = "the service keeps the build of {name} that it has, as {why}; 'pyswarm service update --force' {remedy}"
#: For how long a query waits for a node's answer when a service's image is looked up for a user. The manager that
#: the user talks to is then asked again, with the full timeout.
SETTLE_S = 1.0


class ResolvedSpec(NamedTuple):
    """A service's spec after its image was looked up on the nodes, and warnings for the user. If the image could
    be pinned to a node's copy, the spec has the hash of that content.
    """

    spec: ServiceSpec
    warnings: Sequence[str] = ()


class SearchResult(NamedTuple):
    """The result of searching the nodes for an image name. ``copies`` describes the image of each node that has
    reported one, with the image to use first.

    ``problem`` is a message for the user if the manager that the user talks to has not answered, or if the only
    images found are incomplete. Otherwise it is empty, even if other nodes have not answered.
    """

    copies: list[ImageCopy]
    problem: str = ""


@dataclass
class _NodeAnswers:
    """What the nodes have answered to one question about an image."""

    #: By the node's ID; None if the node has no such image.
    copies: dict[str, ImageCopy | None] = field(default_factory=dict)
    #: Is set once the first query has ended, and is None before that query.
    first_query: asyncio.Event | None = None


#: The answers about images, by the name and the key that were asked for.
_Answers = defaultdict[tuple[str, str], _NodeAnswers]


class ImageCopies:
    """Searches the nodes for images, pins a service's image name to the content that a node has under it, and has
    nodes send images to managers.

    It works only on the leader, so every method may raise NotLeader.
    """

    def __init__(self, store: Store, queries: QueryBroker, shared: _Answers | None = None) -> None:
        self._store = store
        self._queries = queries
        self._shared = shared

    def asking_once(self) -> "ImageCopies":
        """Returns an instance that asks each node only once about each image. It is for the services of one
        deployment, as it misses later builds.
        """
        return ImageCopies(self._store, self._queries, defaultdict(_NodeAnswers))

    def _search(self, name: str, at_most_s: float = math.inf) -> "_Search":
        answers: _Answers = defaultdict(_NodeAnswers) if self._shared is None else self._shared
        return _Search(self._store, self._queries, name, at_most_s, answers)

    async def settle(
        self,
        spec: ServiceSpec,
        present: Service | None,
        typed_at: str,
        *,
        resolve: bool = False,
        may_resolve: bool = False,
    ) -> ResolvedSpec:
        """Returns the spec of a new or updated service with its image pinned, by a content hash, to the image that
        a node has under that name, and warnings for the user.

        An image that has a registry's digest, or that no node has, is not pinned. An update keeps the service's
        pin unless it changes the image's name, is forced, or has ``resolve``, which says that the user has named
        the image again so that a new build is taken. ``may_resolve`` says that the request does not show whether
        the user did so. ``present`` is the service before the update, or None if it is new. ``typed_at`` is the ID
        of the manager that the user talks to.
        """
        image = spec.image
        if "@" in image or not is_image_reference(image):
            # A registry's digest pins the content already, and an invalid name is refused later.
            return ResolvedSpec(_with_key(spec, ""))
        if present is not None and not _may_be_new(spec, present.spec):
            old = present.spec.pyswarm
            kept = _with_key(spec, old.image_key, old.build_architecture, rebuilt=old.image_rebuilt)
            if resolve:
                return await self._with_newest_build(kept, present.id, typed_at)
            warns = may_resolve or spec.task_template != present.spec.task_template
            return ResolvedSpec(kept, await self._warn_of_unused_build(kept, typed_at) if warns else [])
        copies, problem = await self.everywhere(image, typed_at)
        if (
            present is not None
            and not copies
            and not problem
            and await self._has_only_lost_its_name(image, present)
        ):
            old = present.spec.pyswarm
            return ResolvedSpec(_with_key(spec, old.image_key, old.build_architecture))
        if present is not None and is_mixed(self._store.view.nodes.values()):
            spec = _without_former_platforms(spec, present.spec)
        key = copies[0].key if copies else ""
        architecture = build_architecture(self._store.view, spec, copies) if key else ""
        if problem and architecture:
            raise Unavailable(problem)  # another host's build is an earlier release of the project
        warnings = [problem] if problem else _differences(image, copies, architecture)
        return ResolvedSpec(_with_key(spec, key, architecture), warnings)

    async def _has_only_lost_its_name(self, name: str, service: Service) -> bool:
        """Returns whether ``name``, under which no node has an image, is that of the service's pinned image, and
        some node still has that content. A prune takes tags even from images in use, and leaves saved copies.
        """
        key = service.spec.pyswarm.image_key
        if not key or name != service.spec.image:
            return False
        search = self._search(name, SETTLE_S)
        managers, workers = search.listening()
        return bool(await search.ask(managers + workers, key))

    async def with_builds(self, specs: Sequence[ServiceSpec], typed_at: str) -> list[ServiceSpec]:
        """Returns the service specs with their images pinned to the nodes' images as for new services, so that
        each image built by ``pyswarm compose`` has its CPU architecture in the spec.

        If all nodes have the same architecture, images do not affect placement, and the specs are returned
        unchanged. ``typed_at`` is the ID of the manager that the user talks to.
        """
        if not is_mixed(self._store.view.nodes.values()):
            return list(specs)
        return [(await self.settle(spec, None, typed_at)).spec for spec in specs]

    async def _with_newest_build(self, spec: ServiceSpec, service_id: str, typed_at: str) -> ResolvedSpec:
        """Returns the service's spec pinned to a new build of its image if a node has one, and warnings for the
        user.

        Without a new build, the result replaces no task because of the image. ``typed_at`` is the ID of the
        manager that the user talks to.
        """
        name, key = spec.image, spec.pyswarm.image_key
        copies, problem = await self.everywhere(name, typed_at)
        if problem or not copies or copies[0].key == key:
            warnings = [problem] if problem else _differences(name, copies, spec.pyswarm.build_architecture)
            return ResolvedSpec(spec, warnings)
        first, architecture = copies[0], build_architecture(self._store.view, spec, copies)
        if not key and not is_newer_than_tasks(copies, self._store.view.tasks.by_service(service_id)):
            return ResolvedSpec(_with_key(spec, first.key, architecture))
        if key and is_outdated(await self._with_nameless(copies, name, key), key, self._managers(), typed_at):
            warnings = [
                _STAYS.format(name=name, why=f"that of {first.hostname} is older", remedy="takes that one")
            ]
            return ResolvedSpec(spec, [] if first.from_swarm else warnings)
        rebuilt = _with_key(spec, first.key, architecture, rebuilt=True)
        return ResolvedSpec(rebuilt, _differences(name, copies, architecture))

    async def _with_nameless(self, copies: list[ImageCopy], name: str, key: str) -> list[ImageCopy]:
        """Returns ``copies``, the nodes' images called ``name``. If none has the content ``key``, they are
        followed by the copies of that content that a prune has left without the name, or only saved.

        A copy is left out if the first of ``copies`` has taken the name from it, as a user may have loaded an
        older image there on purpose.
        """
        if any(copy.key == key for copy in copies):
            return copies
        search = self._search(name, SETTLE_S)
        managers, workers = search.listening()
        first_key = copies[0].key
        named_on = {copy.node_id for copy in copies if copy.key == first_key}
        nameless = await search.ask(managers + workers, key)
        return copies + [copy for copy in nameless if copy.node_id not in named_on or copy.came_after == first_key]

    async def _warn_of_unused_build(self, spec: ServiceSpec, typed_at: str) -> list[str]:
        """Returns a list with one warning if ``typed_at``, the manager that the user talks to, has built or loaded
        another image under the service's image name than the one to which ``spec`` is pinned. Otherwise the list
        is empty.

        The warning is needed because version 29 of Docker's client does not show whether an update names the
        image.
        """
        name, key = spec.image, spec.pyswarm.image_key
        copies = await self._search(name, SETTLE_S).ask([typed_at]) if key else []
        if not copies or copies[0].key == key or copies[0].from_swarm:
            return []
        return [_STAYS.format(name=name, why="this update is not for its image", remedy="takes that of this host")]

    def _managers(self) -> set[str]:
        return {node.id for node in self._store.view.nodes.values() if node.manager_status is not None}

    async def everywhere(self, name: str, typed_at: str) -> SearchResult:
        """Asks the nodes for their images of this name. Returns the images found, with the one that a service
        should use first. The result also has a message if the manager that the user talks to has not answered, or
        if the only images found are incomplete.

        ``typed_at`` is the ID of that manager. Nodes that are reconnecting are waited for until the answers so far
        settle the choice (``is_decided``), or no further node is expected. In a large swarm, workers are asked
        only if no manager has the image.
        """
        search = self._search(name, SETTLE_S)
        while True:
            managers, workers = search.listening()
            few = len(managers) + len(workers) <= MOST_ASKED
            copies = await search.ask(managers + workers if few else managers)
            if not copies and not few:
                copies = await search.ask(workers)
            if is_decided(copies, managers, typed_at) or not await search.wait_for_new_listener():
                break
        problem = "" if copies else search.incomplete()
        managers += [node.id for node in self._queries.awaited(set(managers)) if node.id == typed_at]
        if typed_at in managers and all(copy.node_id != typed_at for copy in copies):
            # A new build is usually on the user's manager, and an engine is slow while it builds. So that manager
            # gets the full timeout.
            search.at_most_s = math.inf
            copies += await search.ask([typed_at])
            if not search.has_answered(typed_at):
                problem = f"this host did not say whether it has a new image {name}; try again"
        return SearchResult(in_order(copies, managers, typed_at), problem)

    async def find(self, name: str, key: str) -> list[ImageCopy]:
        """Returns the images that nodes have under ``name``, with the best source for a transfer first. ``key`` is
        the hash of the wanted content, or empty if any will do.

        Managers are asked first. Workers are asked only if a ``key`` is given and no manager has that content. If
        the content has lost its name everywhere, because another image was built, all nodes are asked by key. If
        no node has it, the search waits for relevant nodes that are reconnecting.

        Raises Unavailable while such a node may still answer, and NotFound if the engines that list the image all
        lack parts of it.
        """
        search = self._search(name)
        while True:
            managers, workers = search.listening()
            copies = await search.ask(managers)
            if key and not any(copy.key == key for copy in copies):
                copies += await search.ask(workers)
            if key and not any(copy.key == key for copy in copies):
                copies += await search.ask(managers + workers, key)
            found = any(key in ("", copy.key) for copy in copies)
            if found or not await search.wait_for_new_listener(managers_only=not key):
                break
        # Otherwise a task would fail, or run another build, because the host with its image restarts.
        if not found and (hosts := search.awaited(key)):
            raise Unavailable(
                f"the image {name} may be on {', '.join(hosts)}, which cannot be asked now; try again"
            )
        if not copies and (problem := search.incomplete()):
            raise NotFound(problem)
        return in_order(copies, managers)

    async def give(self, node_id: str, manager_id: str, order_id: str, name: str, key: str) -> None:
        """Tells a node to send a manager the image ``name`` with the content hash ``key``. ``order_id`` identifies
        the transfer to that manager.

        Raises the node's error, or for example Unavailable if the manager's address is not known yet.
        """
        manager = self._store.view.nodes.find(manager_id)
        if manager.manager_status is None:
            raise Unavailable(f"the address of the manager {manager_id} is not known yet; try again")
        order = ImageOrder(name=name, key=key, addr=manager.manager_status.addr, order_id=order_id)
        await self._queries.ask(node_id, GIVE_IMAGE, order)


class _Search:
    """One search of the nodes for an image name. It caches the answers, so a node that has answered is not asked
    again. Several searches may share their ``answers``. ``at_most_s`` limits the wait for a node.
    """

    def __init__(self, store: Store, queries: QueryBroker, name: str, at_most_s: float, answers: _Answers) -> None:
        self._store = store
        self._queries = queries
        self._name = name
        self.at_most_s = at_most_s
        self._answers = answers
        self._listeners: set[str] = set()

    def listening(self) -> tuple[list[str], list[str]]:
        """Returns the IDs of the managers and the IDs of the workers that can be queried now."""
        # A removed node stays connected for a while. It is not asked, but it must not count as a node that has
        # come back.
        self._listeners = set(self._queries.listening())
        nodes = self._store.view.nodes
        found = [node for node_id in self._listeners if (node := nodes.get(node_id)) is not None]
        managers = [node.id for node in found if node.manager_status is not None]
        return managers, [node.id for node in found if node.manager_status is None]

    async def wait_for_new_listener(self, *, managers_only: bool = False) -> bool:
        """Waits until a node can be queried that could not at the last call of ``listening``, and returns True.
        With ``managers_only``, workers do not count.

        Returns False once no such node is expected to connect.
        """
        nodes = self._store.view.nodes.values()
        left_out = {node.id for node in nodes if node.manager_status is None} if managers_only else set()
        return await self._queries.wait_for_new_listener(self._listeners | left_out)

    def awaited(self, key: str) -> list[str]:
        """Returns the names of the nodes that have not answered the query for the image yet, but still may.
        ``key`` is the content hash that was asked for; if it is empty, only managers count.
        """
        nodes = self._queries.awaited(self._answers[self._name, key].copies.keys())
        wanted = (node for node in nodes if node.manager_status is not None or key)
        return sorted(node.display_name for node in wanted)

    async def ask(self, node_ids: Sequence[str], key: str = "") -> list[ImageCopy]:
        """Asks these nodes for the image, by its content hash ``key`` if one is given and otherwise by name, and
        returns a description of the image of each node that has it.

        A node that does not answer counts as not having the image.
        """
        known = self._answers[self._name, key]
        # Searches that begin together wait for the first, but not for each other, as a node may be silent.
        if known.first_query is None:
            known.first_query = asyncio.Event()
        else:
            await known.first_query.wait()
        try:
            if unasked := [node_id for node_id in node_ids if node_id not in known.copies]:
                known.copies.update(await self._query(unasked, key))
        finally:
            known.first_query.set()
        copies = (known.copies.get(node_id) for node_id in node_ids)
        return [copy for copy in copies if copy is not None and copy.key]

    async def _query(self, node_ids: Sequence[str], key: str) -> dict[str, ImageCopy | None]:
        """Returns by the node's ID the image of each node that answers, or None if it has no such image."""
        requests = dict.fromkeys(node_ids, ImageQuery(name=self._name, key=key))
        answers = await self._queries.ask_all(FIND_IMAGE, requests, at_most_s=self.at_most_s)
        if any(isinstance(error, NodeUnreachable) for error in answers.failed.values()):
            # Silent nodes get further questions, and waiting in full for each would outlast the caller.
            self.at_most_s = SETTLE_S
        found = {copy.node_id: copy for copy in _copies(answers.replies, self._store.view.nodes)}
        answered = (node_id for node_id in node_ids if not isinstance(answers.failed.get(node_id), Unavailable))
        return {node_id: found.get(node_id) for node_id in answered}

    def has_answered(self, node_id: str) -> bool:
        """Returns whether the node has answered the query for the image's name."""
        return node_id in self._answers[self._name, ""].copies

    def incomplete(self) -> str:
        """Returns a message that names the hosts with only parts of the image and says what to do; empty if there
        are none.
        """
        copies = self._answers[self._name, ""].copies.values()
        hosts = sorted(copy.hostname for copy in copies if copy and copy.is_incomplete)
        if not hosts:
            return ""
        return (
            f"the engine of {', '.join(hosts)} lacks parts of the image {self._name}, so it cannot pass it on; "
            f"{INCOMPLETE_REMEDY}"
        )


def _copies(replies: Mapping[str, ImageCopy], nodes: Table[Node]) -> Iterable[ImageCopy]:
    """Yields the nodes' ``replies`` to a query for an image, each with its node's ID and name filled in.

    Replies from unknown nodes are left out. So are replies without a valid content hash, unless they report an
    incomplete image.
    """
    for node_id, copy in replies.items():
        node = nodes.get(node_id)
        if node is not None and (is_key(copy.key) or (copy.is_incomplete and not copy.key)):
            yield replace(copy, node_id=node_id, hostname=node.display_name)


def _with_key(spec: ServiceSpec, key: str, architecture: str = "", *, rebuilt: bool = False) -> ServiceSpec:
    extras = replace(spec.pyswarm, image_key=key, image_rebuilt=rebuilt, build_architecture=architecture)
    return replace(spec, pyswarm=extras)


def _without_former_platforms(spec: ServiceSpec, present: ServiceSpec) -> ServiceSpec:
    """Returns a spec whose image has no digest without the platforms that came with the digest of the ``present``
    image. Clients send these platforms back if no registry has told them others.
    """
    template = spec.task_template
    if "@" not in present.image or template.placement.platforms != present.task_template.placement.platforms:
        return spec
    return replace(spec, task_template=replace(template, placement=replace(template.placement, platforms=())))


def _may_be_new(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Returns whether an update changes the image's name or is forced, so that the image has to be looked up
    again.

    A forced update takes a new image of the same name.
    """
    old, new = present.task_template, spec.task_template
    return (new.container_spec.image, new.force_update) != (old.container_spec.image, old.force_update)


def _differences(name: str, copies: Sequence[ImageCopy], architecture: str) -> list[str]:
    """Returns a list with one warning if the nodes have different images of this name, and otherwise an empty
    list.

    ``architecture`` is set for an image that ``pyswarm compose`` has built. Such an image gets no warning, because
    other images of the name do not affect it.
    """
    text = "" if architecture else difference(name, copies)
    return [f"{text}; the service runs that of {copies[0].hostname}, unless a registry has it"] if text else []

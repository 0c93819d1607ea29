"""Gets the image that a task has to run: from this host, from its registry, or from another host by way of the
managers, usually in this order.

If a service names its image without a registry's digest and some node has that image, the image is identified by
the key (digest) of its content, because its name may mean another build on this host. A registry that has the name
takes precedence over another host, with two exceptions: an image that ``pyswarm compose`` has built, of which the
registry would have an earlier push, and a new build of an image that came from the managers before.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from weakref import WeakValueDictionary

from pyswarm.agent.engine import Engine, EngineError, LocalImage, NoSuchImage
from pyswarm.agent.images.transfer import MAX_REMEMBERED, OtherArchitecture, SwarmImages
from pyswarm.common.docker.image import source_tags_in, with_tag
from pyswarm.common.errors import NotFound, PyswarmError
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.types import Task
from pyswarm.common.types.task import MADE_BY_UPDATE

log = get_logger("images")

#: Adds a remark to the task's status.
Note = Callable[[str], None]


class TaskImages:
    """Provides the image of each task on this node: from the host itself, from a registry, or from another host by
    way of the managers.
    """

    def __init__(self, engine: Engine, swarm: SwarmImages) -> None:
        self._engine = engine
        self._store = engine.image_store
        self._swarm = swarm
        self._locks = WeakValueDictionary[str, asyncio.Lock]()
        #: The substitutes for images, by the name and key that tasks ask for: the ID of the image that they get
        #: instead on this host, and the reason.
        self._substitutes: dict[tuple[str, str], tuple[str, str]] = {}
        #: The images that were retained lately, each with the version of a spec that it was for.
        self._retained: list[tuple[str, int]] = []

    async def provide(self, task: Task, note: Note) -> LocalImage | None:
        """Makes sure that the task's image is on this host.

        Returns the exact image to create the container from, or None if the container is to be created from
        whichever image has the task's image name. ``note`` adds remarks about the image's origin to the task's
        status. Raises NoSuchImage if neither a registry nor another host provides the image; errors of the engine
        and retryable errors are passed on.
        """
        name = task.spec.container_spec.image

        async def from_swarm(refused: NoSuchImage) -> str:
            image = await self._from_swarm(task, refused, note)
            return image.id if "@" in name else ""

        key = await self._swarm.key_of(task)
        if key not in self._swarm.saved.images and not task.build_architecture and "@" not in name:
            # The task may have to run this host's own image of that name.
            await self._swarm.saved.restore_name(with_tag(name))
        if not key:
            await self._engine.ensure_image(name, task.pull_auth, from_swarm)
            return None
        image = await self._with_key(task, key, note)
        is_named = image is not None and with_tag(name) in image.names
        if image is not None and is_named and not self._swarm.received.is_received(name, image):
            await self._retain(image, task)
        return image

    async def _with_key(self, task: Task, key: str, note: Note) -> LocalImage | None:
        """Returns the image with the content digest ``key`` for a task, and gets it from its registry or from the
        managers if this host lacks it. The result is None if a pulled image is not found afterwards.

        If the registry gives another image of the same name, that image is returned instead. So is another image
        of that name which this host already has, if the wanted image is for another architecture, or if no host
        has the wanted image and the task was not created by a rolling update. ``note`` then gets a remark for the
        task's status. No other image is used if the task's ``build_architecture`` marks its image as a build of
        ``pyswarm compose``.
        """
        name, received = task.spec.container_spec.image, self._swarm.received
        async with self._locks.setdefault(name, asyncio.Lock()):
            named = await self._store.find(name)
            is_own = named is not None and not received.is_received(name, named)
            if is_own:
                # Somebody may have built or loaded the image in place of an image from the swarm.
                received.put(with_tag(name), "")
            image = named if named is not None and named.content.key == key else await self._store.find(name, key)
            if image is None and key in self._swarm.saved.images:
                image = await self._swarm.saved.restore(key)
            if image is not None:
                return image
            if task.build_architecture:
                return await self._get_compose_build(task, named, note, is_own=is_own)
            image_id, why = self._substitutes.get((name, key), ("", ""))
            if named is not None and named.id == image_id:
                note(why)
                return named
            if named is not None and not is_own:
                refused = NoSuchImage(name, "it was built again")
            else:
                try:
                    return await self._pull(task, key, note)
                except NoSuchImage as exc:
                    refused = exc
            return await self._from_swarm_or_substitute(task, key, named, refused, note, is_own=is_own)

    async def _from_swarm_or_substitute(
        self, task: Task, key: str, named: LocalImage | None, refused: NoSuchImage, note: Note, *, is_own: bool
    ) -> LocalImage:
        """Downloads the task's image from the managers and returns it.

        It returns ``named``, this host's image of that name, instead if the wanted image is for another
        architecture, or if no host has it and the task is not part of a rolling update. Raises NoSuchImage if the
        download fails for good and ``named`` is None or cannot stand in.
        """
        name = task.spec.container_spec.image
        try:
            return await self._from_swarm(task, refused, note, named=not is_own)
        except NoSuchImage as exc:
            if named is None:
                raise
            if isinstance(exc.__cause__, OtherArchitecture):
                why = f"this is this host's own image {name}, as the service's is for other processors"
                return self._substitute(name, key, named, why, note)
            # An update must not report success with another build. A service that only has to replace a task is
            # better off with another build than with no image.
            if not isinstance(exc.__cause__, NotFound) or task.reason == MADE_BY_UPDATE:
                raise
        note(f"this is another image {name} than the service was made with, which no host has any more")
        return named

    async def _get_compose_build(
        self, task: Task, named: LocalImage | None, note: Note, *, is_own: bool
    ) -> LocalImage:
        """Returns the task's image, which ``pyswarm compose`` has built, and gets exactly that build from the
        managers or else from its registry. Raises NoSuchImage if the build is not obtained.

        ``named`` is the image that has the build's name on this host, if any. If ``named`` is itself a build of
        ``pyswarm compose``, the registry is not asked, because a pull would take its name. With ``is_own``,
        ``named`` did not come from the managers, and keeps its name when the build is downloaded from them.
        """
        name = task.spec.container_spec.image
        try:
            return await self._from_swarm(task, NoSuchImage(name, "it is a Compose build"), note, named=not is_own)
        except NoSuchImage:
            # The build may have been pushed to a registry. But a pull would take the name from a build that is yet
            # to be deployed.
            if named is None or not source_tags_in(named.names):
                with suppress(NoSuchImage):
                    await self._engine.pull_image(name, task.pull_auth)
                if pulled := await self._store.find(name, task.image_key):
                    note("the image came from its registry")
                    return pulled
            raise

    async def _pull(self, task: Task, key: str, note: Note) -> LocalImage | None:
        """Pulls the task's image and returns it. If the digest of its content differs from ``key``, which the task
        asks for, the pulled image is used all the same, also for further tasks, and ``note`` is called with a
        remark for the task's status.
        """
        name = task.spec.container_spec.image
        await self._engine.pull_image(name, task.pull_auth)
        pulled = await self._store.find(name)
        if pulled is None or pulled.content.key == key:
            return pulled
        why = f"the registry gave another image {name} than the service was made with"
        return self._substitute(name, key, pulled, why, note)

    def _substitute(self, name: str, key: str, image: LocalImage, why: str, note: Note) -> LocalImage:
        """Records that tasks which ask for the image with ``name`` and the content digest ``key`` get ``image`` on
        this host instead, and returns ``image``. The reason ``why`` is passed to ``note``, which adds it to the
        task's status. While ``image`` keeps that name, further tasks need not ask the registry and the managers
        again.
        """
        recent = dict(list(self._substitutes.items())[-MAX_REMEMBERED:])
        self._substitutes = {**recent, (name, key): (image.id, why)}
        note(why)
        return image

    async def _from_swarm(self, task: Task, refused: NoSuchImage, note: Note, *, named: bool = True) -> LocalImage:
        """Downloads the task's image from the managers and returns it, with remarks on its origin in the task's
        status. ``refused`` says why no registry's image is used. If ``named`` is false, the image is loaded
        without a tag.
        """
        why = f"as {refused.reason}" if task.build_architecture else f"as no registry gave it: {refused.reason}"
        note(f"the image comes from the swarm, {why}")
        try:
            transferred = await self._swarm.bring(task, refused, named=named)
        except PyswarmError as exc:
            if exc.retryable:
                note(f"the image waits to come from the swarm: {exc}")
            raise
        note(f"the image came from {transferred.giver}, {why}")
        return transferred.image

    async def _retain(self, image: LocalImage, task: Task) -> None:
        """Protects an image that did not come from the managers, such as a build on this host, from being deleted
        when a new build takes its name, so that further tasks and a rollback can use it. A failure is only logged,
        because the task can run anyway.
        """
        if (image.id, task.spec_version) in self._retained:
            return
        self._retained = [*self._retained[-MAX_REMEMBERED:], (image.id, task.spec_version)]
        try:
            await self._store.retain(image)
        except EngineError as exc:
            log.warning(
                "cannot retain a task's image; a new build may delete it",
                image=task.spec.container_spec.image,
                reason=str(exc),
            )

"""Lists, exports, loads and removes the images of a real engine.

This module handles the images that are exchanged with other hosts as archives. ``images.py`` pulls images from
registries.
"""

import asyncio
import json
import math
import re
import shutil
import time
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Container,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, asynccontextmanager, suppress
from datetime import datetime
from functools import partial
from itertools import takewhile
from pathlib import Path
from typing import Any

from pyswarm.agent.engine.archives import SavedLayer, parts_of, reference_to
from pyswarm.agent.engine.client import EngineClient, EngineRefusal, error_text
from pyswarm.agent.engine.errors import EngineError, EngineUnavailable, IncompleteImage
from pyswarm.agent.engine.exports import SAVE_IDLE_TIMEOUT_S, exported
from pyswarm.agent.engine.imagestore import DiskSpace, LocalImage
from pyswarm.agent.engine.manifests import ExportedManifest, ImageManifest, manifests_in
from pyswarm.agent.engine.pulls import parse_progress
from pyswarm.agent.engine.volumes import SIZES_TIMEOUT_S
from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.docker.image_content import ImageContent, architecture_of, content_from_inspect
from pyswarm.common.docker.labels import has_label
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.runtime.limited_client_response import MAX_ERROR_BYTES
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.runtime.recent import remember
from pyswarm.common.system.data_dirs import image_dirs
from pyswarm.common.text import excerpt
from pyswarm.common.types import ImageFilter, ImageInfo, ImagesPruned
from pyswarm.common.values.moments import parse_moment

log = get_logger("engine")

_LOAD_TIMEOUT_S = 24 * 3600.0
MAX_REMEMBERED_IMAGES = 1000
_REMOVE_TIMEOUT_S = 60.0
#: How engines show images without a name.
_NAMELESS = "<none>:<none>"
#: The name under which the complete copies of incomplete images are reported as added. As they have no tag, the
#: clean-up keeps the newest copy, whose layers complete the next build.
_COMPLETED_NAME = "pyswarm-completed"
_LOADED = re.compile(r"^Loaded image(?: ID)?: (\S+)", re.MULTILINE)
#: Containerd's image store reports this as progress, not as an error, and keeps the image.
_NOT_UNPACKED = re.compile(r"^Error unpacking image (\S+): (.*)", re.MULTILINE)


class LocalImages:
    """Implements ``ImageStore`` for a real engine: finds, exports, loads and removes its images."""

    def __init__(self, client: EngineClient) -> None:
        self._client = client
        self.on_added: Callable[[str, str], None] = lambda _image_id, _name: None
        #: Returns how many used bytes of a directory's disk count as free.
        self.held_bytes: Callable[[Path], int] = lambda _directory: 0
        #: The cached content of each image, by ID. Each full listing drops the images that are gone.
        self._contents: dict[str, ImageContent] = {}
        #: The true content, by ID, of the images that this engine shows differently from the engine that they came
        #: from.
        self._assumed: dict[str, ImageContent] = {}
        self._probing = asyncio.Lock()

    async def find(self, name: str, key: str = "") -> LocalImage | None:
        """Returns this host's image of that name, or None if there is no such image or the engine shows it without
        layers. With a ``key``, which is the digest of an image's platform, configuration and layers, it returns
        the image with that digest, whatever its name is by now.
        """
        image = await self._named(name) or await self._incomplete(name)
        if not key or (image is not None and image.content.key == key):
            return image
        other = next((listed for listed in await self.every() if listed.key == key), None)
        return await self._named(other.id) if other is not None else None

    async def every(self) -> Sequence[ImageInfo]:
        """Returns all images, including intermediate images. An earlier build becomes an intermediate image if a
        later build only added steps to it.
        """
        async with self._client.call("image_list"):
            listed: Any = await self._client.docker.images.list(all="1", digests="1")
        ids = {entry["Id"] for entry in listed}
        self._contents = {image_id: content for image_id, content in self._contents.items() if image_id in ids}
        return [_info_of(entry, await self._content(entry["Id"])) for entry in listed]

    async def _named(self, name: str) -> LocalImage | None:
        """Returns the image with this name or ID; None if it is missing, or the engine's inspection does not
        describe an image with layers.
        """
        shown = await self._inspect(name)
        try:
            content = self._assumed.get(shown.get("Id", "")) or content_from_inspect(shown)
        except ValueError:
            return None
        return _image_of(shown, content)

    async def _incomplete(self, name: str) -> LocalImage | None:
        """Returns the image of that name if the engine hides its content because it lacks layers, as Engine 28
        does; else None. The engine does show the content of a temporary image with the same configuration and no
        layers.
        """
        if not await self.is_incomplete(name):
            return None
        async with self._probing:
            shown = await self._inspect(name)
            own = await self._manifest(shown["Id"]) if shown else None
            if own is None or own.is_complete:
                return None
            probe = ImageManifest(own.manifest.config, ())
            try:
                await self._load_manifest(probe)
                probed = await self._named(probe.image_id)
            finally:
                await self._remove(probe.image_id)
        if probed is None:
            return None
        self.assume(shown["Id"], probed.content)
        return _image_of(shown, probed.content)

    async def _inspect(self, name: str) -> Mapping[str, Any]:
        """Returns the engine's raw inspection of an image; empty if there is no such image."""
        if not is_image_reference(name):
            # The name becomes a part of the request's path.
            return {}
        try:
            async with self._client.call("image_inspect"):
                return await self._client.docker.images.inspect(name)
        except EngineRefusal as exc:
            if exc.status == 404:
                return {}
            raise

    async def is_incomplete(self, name: str) -> bool:
        """Returns whether the engine lists an image of that name without a root file system.

        Engine 28 does that for an image that lacks layers (``manifests.py``).
        """
        shown = await self._inspect(name)
        return bool(shown) and not (shown.get("RootFS") or {}).get("Type")

    async def retain(self, image: LocalImage) -> None:
        """Makes sure that the image survives as a dangling image when a new build takes its name.

        With containerd's image store, BuildKit deletes the image whose name it takes, even while containers use
        it. Loading a reference to the image gives it the hidden name that dangling images have. Other stores need
        nothing.
        """
        async with self._client.call("image_inspect"):
            # Only that store has descriptors, and only newer versions of the API than ours show them.
            shown: Any = await self._client.docker._query_json(f"images/{image.id}/json", versioned_api=False)
        if descriptor := shown.get("Descriptor"):
            async with self._client.call("image_load", timeout_s=_REMOVE_TIMEOUT_S):
                await self._load(reference_to(descriptor))

    def assume(self, image_id: str, content: ImageContent) -> None:
        """Records ``content`` (platform, configuration and layer digests) for an image, to be used from now on in
        place of what the engine reports. An engine drops the settings that it does not know, so it may show an
        image from another host differently.
        """
        remember(self._assumed, image_id, content, MAX_REMEMBERED_IMAGES)
        self._contents.pop(image_id, None)

    async def all(self, wanted: ImageFilter) -> Sequence[ImageInfo]:
        """Returns the images that match the filters, without the intermediate images of builds. The result is
        empty if a filter names an image that this host lacks.
        """
        try:
            async with self._client.call("image_list"):
                listed: Any = await self._client.docker.images.list(filters=_engine_filters(wanted), digests="1")
        except EngineRefusal as exc:
            if exc.status == 404:
                return ()
            raise
        return [_info_of(entry, await self._content(entry["Id"])) for entry in listed]

    async def _content(self, image_id: str) -> ImageContent | None:
        """Returns the content (platform, configuration and layer digests) of the image with this ID, or None if
        the image is missing or the engine shows it without layers. The result is cached, because the content of an
        ID never changes.
        """
        if image_id not in self._contents and (image := await self._named(image_id)) is not None:
            self._contents[image_id] = image.content
        return self._contents.get(image_id)

    async def prune(self, wanted: ImageFilter, needed: Collection[str] = ()) -> ImagesPruned:
        """Removes the images that match the filters and that no container uses, except those whose IDs are in
        ``needed`` or that have a name in ``wanted.keep``. Images with a tag match only if the filter ``dangling``
        is false.

        The images are removed one by one, because the engine's own prune cannot spare images by ID, and also
        untags images that are in use.
        """
        skipped_ids = {*needed, *await self._used_image_ids()}
        all_images = await self.every()
        size_before_bytes, removed = await self._layers_size_bytes(), list[str]()
        is_done = False
        while not is_done:
            is_done = True
            for image in prunable(await self.all(ImageFilter()), skipped_ids, wanted, time.time()):
                skipped_ids.add(image.id)
                keeps_parents = not ancestors_of(image.id, all_images).isdisjoint(needed)
                # Parents that nobody needs are dangling afterwards, and go in the next round.
                is_done = is_done and not keeps_parents
                for name in (*image.names, *image.digests) or (image.id,):
                    removed += await self._remove(name, keeps_parents=keeps_parents)
        return ImagesPruned(
            removed=tuple(removed), reclaimed_bytes=max(size_before_bytes - await self._layers_size_bytes(), 0)
        )

    async def _used_image_ids(self) -> set[str]:
        """Returns the IDs of the images that containers use, running or not."""
        async with self._client.call("container_list"):
            containers = await self._client.docker.containers.list(all=True)
        return {str(container["ImageID"]) for container in containers}

    async def remove_unused(self, image_ids: Sequence[str], spared: Container[str]) -> Sequence[str]:
        """Removes each of the given images that no container uses and no other image is built on, together with
        its intermediate parent images that are not in ``spared``. Returns the given IDs whose images are gone.

        Parents are removed one by one, because the engine would also remove a user's base image that has lost its
        tag.
        """
        used, images = await self._used_image_ids(), {image.id: image for image in await self.every()}

        async def remove(image: ImageInfo) -> bool:
            if image.id in used or any(other.parent == image.id for other in images.values()):
                return False
            for name in (*image.names, *image.digests, image.id):
                if await self._inspect(image.id):
                    await self._remove(name, keeps_parents=True)
            if await self._inspect(image.id):
                return False
            del images[image.id]
            return True

        requested = [images[image_id] for image_id in image_ids if image_id in images]
        for image in requested:
            step = image
            while await remove(step) and step.parent in images and step.parent not in spared:
                step = images[step.parent]
                found = await self._named(step.id)
                # Only an intermediate image of a build goes too: it has a parent, and has never had a name.
                if found is None or found.tagged_s or step.names or step.digests or not step.parent:
                    break
        return [image_id for image_id in image_ids if image_id not in images]

    @asynccontextmanager
    async def pulling(self, name: str) -> AsyncIterator[None]:
        """Wraps a pull of ``name``. After a successful pull it calls the callback ``on_added`` with the pulled
        image's ID and name, unless the host already had an image with that ID.
        """
        async with self._client.call("image_list"):
            before = {entry["Id"] for entry in await self._client.docker.images.list(all="1")}
        yield
        image_id = (await self._inspect(name)).get("Id")
        if image_id and image_id not in before:
            self.on_added(image_id, name)

    async def disks(self) -> Sequence[DiskSpace]:
        """Returns the space of each readable file system to which the engine writes images."""
        async with self._client.call("info"):
            info: Any = await self._client.docker.system.info()
        disks = []
        for directory in await asyncio.to_thread(image_dirs, info):
            with suppress(OSError):
                usage = await asyncio.to_thread(shutil.disk_usage, directory)
                disks.append(DiskSpace(usage.free + self.held_bytes(Path(directory)), usage.total))
        return disks

    async def prune_build_cache(self, unused_for_h: int) -> int:
        """Has the engine prune the build cache that has not been used for ``unused_for_h`` hours, and returns the
        freed bytes. The engine keeps some cache, such as what a running build uses.
        """
        params = {"filters": json.dumps({"until": {f"{unused_for_h}h": True}})}
        async with self._client.call("build_prune", timeout_s=SAVE_IDLE_TIMEOUT_S):
            answer: Any = await self._client.docker._query_json("build/prune", method="POST", params=params)
        return int(answer.get("SpaceReclaimed") or 0)

    async def _remove(self, name: str, *, keeps_parents: bool = False) -> list[str]:
        """Removes an image or one of its names. Returns lines such as ``untagged: NAME`` and ``deleted: ID``, or
        an empty list if the engine refuses.
        """
        try:
            async with self._client.call("image_remove", timeout_s=_REMOVE_TIMEOUT_S):
                gone: Any = await self._client.docker.images.delete(name, noprune=keeps_parents)
        except EngineRefusal as exc:
            # A container has begun to use the image since it was listed, or the image went with an earlier name.
            log.info("an image was not pruned", image=name, reason=str(exc))
            return []
        return [f"{action.lower()}: {reference}" for entry in gone for action, reference in entry.items()]

    async def _layers_size_bytes(self) -> int:
        """Returns the total size of all image layers in bytes; 0 if the engine does not answer in time."""
        try:
            async with self._client.call("system_df", timeout_s=SIZES_TIMEOUT_S):
                answer: Any = await self._client.docker._query_json("system/df", method="GET")
        except EngineUnavailable:
            return 0
        return int(answer.get("LayersSize") or 0)

    async def present(self, layers: Sequence[str]) -> int:
        """Returns how many of an image's layers, counted from the first, the engine has already in the same order,
        so that an archive can leave them out. Returns 0 for containerd's image store, which needs all layers.
        """
        async with self._client.call("info"):
            info: Any = await self._client.docker.system.info()
        if ["driver-type", "io.containerd.snapshotter.v1"] in (info.get("DriverStatus") or ()):
            return 0
        contents = [await self._content(image.id) for image in await self.every()]
        return max(
            (_common_prefix_length(content.layers, layers) for content in contents if content is not None),
            default=0,
        )

    async def parts(
        self, image: LocalImage, wanted: Container[str], folder: Path
    ) -> AsyncGenerator[SavedLayer | bytes, None]:
        """Has the engine save the image, and yields its configuration file and the layers whose digests are in
        ``wanted``. The layers pass through temporary files in ``folder``.

        An image that lacks layers (``manifests.py``) is exported through a complete copy, which is made if the
        engine has none. Raises IncompleteImage if no image has the missing layers.
        """
        read = partial(parts_of, layers=image.content.layers, wanted=wanted, folder=folder)
        async with aclosing(self._ids_to_export(image)) as image_ids:
            async for image_id in image_ids:
                has_parts = False
                async with aclosing(exported(self._client, image_id, read)) as parts:
                    async for part in parts:
                        has_parts = True
                        yield part
                if has_parts:
                    return
        raise IncompleteImage(image.names[0] if image.names else image.id)

    async def _ids_to_export(self, image: LocalImage) -> AsyncGenerator[str, None]:
        """Yields the IDs to try in turn for an image's export: its own, those of other images with the same
        content, and that of a new copy on the layers of another image. That copy stays if the caller asks for no
        further ID, so that its layers can complete the next build too.
        """
        yield image.id
        others = [other for other in await self.every() if other.id != image.id]
        for other in others:
            if other.key == image.content.key:
                yield other.id
        if (copy := await self._manifest_of_copy(image, [other.id for other in others])) is not None:
            await self._load_manifest(copy)
            self.on_added(copy.image_id, _COMPLETED_NAME)
            yield copy.image_id
            await self._remove(copy.image_id)

    async def _manifest_of_copy(self, image: LocalImage, other_ids: Sequence[str]) -> ImageManifest | None:
        """Returns the manifest of an incomplete image with the layers that it shares with the most similar of the
        other images which is complete. Returns None if no such image shares a layer.
        """
        own = await self._manifest(image.id)
        if own is None or own.is_complete:
            return None
        shared = {}
        for other_id in other_ids:
            content = await self._content(other_id)
            if content is not None and (count := _common_prefix_length(content.layers, image.content.layers)):
                shared[other_id] = count
        for other_id in sorted(shared, key=shared.__getitem__, reverse=True):
            other = await self._manifest(other_id)
            if other is not None and other.is_complete:
                return own.manifest.on_layers_of(other.manifest, shared[other_id])
        return None

    async def _manifest(self, image_id: str) -> ExportedManifest | None:
        """Returns an image's manifest, for which the engine has to export the image; None if it exports none."""
        async with aclosing(exported(self._client, image_id, manifests_in)) as manifests:
            return await anext(manifests, None)

    async def _load_manifest(self, manifest: ImageManifest) -> None:
        async with self._client.call("image_load", timeout_s=_REMOVE_TIMEOUT_S):
            await self._load(manifest.archive())

    async def load(self, archive: AsyncIterator[bytes], name: str) -> LocalImage:
        """Loads an image archive into the engine, and returns the image. ``name`` is the tag in the archive, or
        empty.

        If the engine stores the image but reports that it cannot unpack it, as containerd's image store does, the
        image is removed, the name returns to the image that had it before, and EngineError is raised.
        """
        before = await self._inspect(name)
        failures: list[PyswarmError] = []

        async def sent() -> AsyncGenerator[bytes, None]:
            try:
                async for chunk in archive:
                    yield chunk
            except PyswarmError as exc:
                failures.append(exc)
                raise

        try:
            async with self._client.call("image_load", timeout_s=_LOAD_TIMEOUT_S):
                output = await self._load(sent())
        except EngineUnavailable as exc:
            raise (failures[0] if failures else exc) from exc
        if failed := _NOT_UNPACKED.search(output):
            await self._remove(failed[1])
            if before:
                await self.tag(before["Id"], name)
            raise EngineError(f"the image cannot be unpacked: {error_text(failed[2])}")
        loaded = _LOADED.search(output)
        image = await self._named(loaded[1] if loaded else name)
        if image is None:
            raise EngineError("the engine does not have the image that it has just loaded")
        return image

    async def tag(self, image_id: str, name: str) -> None:
        """Gives an image a further name, unless the engine refuses that."""
        repository, _, tag = name.rpartition(":")
        with suppress(EngineRefusal):
            async with self._client.call("image_tag"):
                await self._client.docker.images.tag(image_id, repository, tag=tag)

    async def _load(self, archive: AsyncIterator[bytes]) -> str:
        """Sends an archive to the engine's ``POST /images/load``, and returns the end of the engine's output."""
        output = ""
        async with (
            self._client.session() as session,
            session.post(
                f"{self._client.base_url}/images/load",
                params={"quiet": "1"},
                data=archive,
                headers={"Content-Type": "application/x-tar"},
            ) as reply,
        ):
            if reply.status >= 400:
                raise EngineRefusal(error_text(await reply.text()), reply.status)
            async for line in reply.content:
                message = parse_progress(line)
                if reason := str(message.get("error") or ""):
                    raise EngineRefusal(error_text(reason), 500)
                output = (output + str(message.get("stream") or ""))[-MAX_ERROR_BYTES:]
        return output


def _image_of(shown: Mapping[str, Any], content: ImageContent) -> LocalImage:
    return LocalImage(
        id=str(shown.get("Id", "")),
        content=content,
        size_bytes=int(shown.get("Size") or 0),
        names=_tags(shown),
        created_s=_seconds(shown.get("Created")),
        tagged_s=_seconds((shown.get("Metadata") or {}).get("LastTagTime")),
    )


def _seconds(time_text: object) -> float:
    """Converts a timestamp of the engine to seconds since 1970; 0 if it is missing or invalid."""
    try:
        return max(datetime.fromisoformat(str(time_text)).timestamp(), 0.0)
    except ValueError:
        return 0.0


def prunable(
    images: Sequence[ImageInfo], used: Container[str], wanted: ImageFilter, now_s: float
) -> Iterator[ImageInfo]:
    """Yields the images that a prune may remove: they match the filters, their IDs are not in ``used``, and they
    have no name in ``wanted.keep``. The filters that apply are ``dangling`` (true by default), ``until``,
    ``label`` and ``label!``.

    The newest images come first, because they may be built on older images. Raises InvalidArgument for an invalid
    value of ``dangling`` or ``until``.
    """
    filters = wanted.filters
    dangling = filters.get("dangling", ("true",))[-1].lower()
    only_dangling = dangling in ("1", "t", "true")
    if not only_dangling and dangling not in ("0", "f", "false"):
        raise InvalidArgument(f"invalid filter 'dangling={excerpt(dangling)}'")
    try:
        until_s = min((float(parse_moment(text, now_s)) for text in filters.get("until", ())), default=math.inf)
    except ValueError as exc:
        raise InvalidArgument(str(exc)) from exc
    for image in sorted(images, key=lambda image: image.created_s, reverse=True):
        if (
            image.id not in used
            and not set(image.names) & set(wanted.keep)
            and not (only_dangling and image.names)
            and image.created_s <= until_s
            and all(has_label(image.labels, text) for text in filters.get("label", ()))
            and not any(has_label(image.labels, text) for text in filters.get("label!", ()))
        ):
            yield image


def ancestors_of(image_id: str, images: Sequence[ImageInfo]) -> set[str]:
    """Returns the IDs of an image's parent, its parent's parent, and so on."""
    parents, found = {image.id: image.parent for image in images}, set[str]()
    while (image_id := parents.get(image_id, "")) and image_id not in found:
        found.add(image_id)
    return found


def _engine_filters(wanted: ImageFilter) -> dict[str, list[str]]:
    return {name: list(values) for name, values in wanted.filters.items()}


def _tags(image: Mapping[str, Any]) -> tuple[str, ...]:
    """Returns an image's real tags, without ``<none>:<none>`` and without digests. Containerd's image store lists
    the digest by which an image was pulled among its tags.
    """
    return tuple(name for name in image.get("RepoTags") or () if name != _NAMELESS and "@" not in name)


def _info_of(listed: Mapping[str, Any], content: ImageContent | None) -> ImageInfo:
    references = (*(listed.get("RepoDigests") or ()), *(listed.get("RepoTags") or ()))
    return ImageInfo(
        id=str(listed["Id"]),
        key=content.key if content is not None else "",
        architecture=architecture_of(content) if content is not None else "",
        names=_tags(listed),
        digests=tuple(dict.fromkeys(name for name in references if "@" in name and not name.startswith("<none>"))),
        created_s=int(listed.get("Created") or 0),
        size_bytes=int(listed.get("Size") or 0),
        labels=dict(listed.get("Labels") or {}),
        parent=str(listed.get("ParentId") or ""),
    )


def _common_prefix_length(first: Sequence[str], second: Sequence[str]) -> int:
    """Returns the length of the common prefix of two lists of layer digests."""
    return sum(1 for _ in takewhile(lambda pair: pair[0] == pair[1], zip(first, second, strict=False)))

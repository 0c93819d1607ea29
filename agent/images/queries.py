"""Answers the leader's queries about this node's images."""

from functools import partial

from pyswarm.agent.engine import Engine
from pyswarm.agent.images.inventory import NodeImages
from pyswarm.agent.images.transfer import SwarmImages
from pyswarm.agent.queryhandlers import QueryHandlers
from pyswarm.common.docker.image import source_tags_in
from pyswarm.common.docker.image_content import architecture_of, declared_volumes
from pyswarm.common.types import ImageCopy, ImageFilter, ImageInfo, ImageQuery
from pyswarm.proto import queries


def register_image_queries(handlers: QueryHandlers, engine: Engine, images: SwarmImages) -> None:
    """Registers the handlers of the leader's queries that find, list, transfer and remove this node's images."""
    handlers.register(queries.FIND_IMAGE, partial(_find, engine, images))
    handlers.register(queries.IMAGE_VOLUMES, partial(image_volumes, engine))
    handlers.register(
        queries.IMAGE_ARCHITECTURES, lambda image: engine.architectures_in_registry(image.name, image.auth)
    )
    handlers.register(queries.LOOK_UP_TAG, lambda image: engine.look_up_tag(image.name, image.auth))
    handlers.register(queries.LIST_IMAGES, partial(_list, engine))
    handlers.register(queries.GIVE_IMAGE, images.give)
    handlers.register(queries.PUSH_IMAGE, images.arrival)
    handlers.register(queries.PRUNE_IMAGES, images.removal.prune)
    node = NodeImages(engine, images)
    handlers.register(queries.IMAGE_INVENTORY, node.inventory)
    handlers.register(queries.FETCH_IMAGES, node.fetch)
    handlers.register(queries.SAVE_IMAGES, node.save)
    handlers.register(queries.REMOVE_IMAGES, images.cleanup.remove)


async def _find(engine: Engine, images: SwarmImages, query: ImageQuery) -> ImageCopy:
    """Describes the image that this node has for ``query``: the digest of its content (``key``), its size,
    architecture and age, and where it came from. The ``key`` is empty if the node lacks the image or parts of it.
    """
    store = engine.image_store
    image = await store.find(query.name, query.key) or await images.pinned(query.name)
    image = image or images.saved.images.get(query.key)
    if image is None:
        return ImageCopy(is_incomplete=await store.is_incomplete(query.name))
    key = image.content.key
    from_swarm = images.received.is_received(query.name, image)
    changed_s = image.created_s if from_swarm else max(image.created_s, images.saved.tagged_s(image))
    return ImageCopy(
        key=key,
        size_bytes=image.size_bytes,
        from_swarm=from_swarm,
        changed_s=changed_s,
        architecture=architecture_of(image.content),
        has_source_tag=bool(source_tags_in(image.names)),
        came_after=images.received.came_after(key) if query.key else "",
    )


async def image_volumes(engine: Engine, query: ImageQuery) -> list[str] | None:
    """Returns the paths of the ``VOLUME`` lines of an image, or None if the engine does not have the image."""
    image = await engine.image_store.find(query.name)
    # A search by key lists all images while a user waits, so it is made only if another build has taken the name.
    if image is not None and query.key not in ("", image.content.key):
        image = await engine.image_store.find(query.name, query.key)
    return declared_volumes(image.content) if image is not None else None


async def _list(engine: Engine, wanted: ImageFilter) -> list[ImageInfo]:
    return list(await engine.image_store.all(wanted))

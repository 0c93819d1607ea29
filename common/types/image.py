"""Image metadata that managers and nodes exchange."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.service import RegistryAuth


class ImageQuery(Object, frozen=True):
    """Asks a node for the image of that name, or for the one with that ``key`` if there is one. With ``push_id``,
    asks how far that image is, which the node was told to have by the push with that id."""

    name: str = ""
    key: str = ""
    push_id: str = ""


class ImageCopy(Object, frozen=True):
    """A node's image of some name, by the ``key`` of its content (``common.docker.image_content``). Without a key
    there is no image."""

    node_id: str = ""
    hostname: str = ""
    key: str = ""
    size_bytes: int = 0
    #: It came from the swarm, and is replaced when the name means another image.
    from_swarm: bool = False
    #: When it was built or, unless it came from the swarm, last tagged; by the node's clock. 0 if unknown.
    changed_s: float = 0.0
    #: The engine lists an image of that name, but lacks parts of it. Such a copy has no key.
    is_incomplete: bool = False
    #: As images name it. Empty from nodes of release 0.4.
    architecture: str = ""
    #: It has the tag that ``compose`` gives its builds.
    has_source_tag: bool = False


class ImageOrder(Object, frozen=True):
    """Has a node send an image to the manager at ``addr``, which knows the transfer by ``order_id``."""

    name: str = ""
    key: str = ""
    addr: str = ""
    order_id: str = ""


#: The states of an image that a node was told to have.
THERE, COMING, FAILED = "there", "coming", "failed"


class ImageArrival(Object, frozen=True):
    """How far an image is that a node was told to have."""

    node_id: str = ""
    hostname: str = ""
    key: str = ""
    state: str = COMING
    #: Of the layers that the node lacks; unknown at first.
    received_bytes: int = 0
    total_bytes: int = 0
    error: str = ""
    #: Only for the copies that the swarm makes by itself.
    name: str = ""


class WantedImage(Object, frozen=True):
    """Has a node get an image: with a ``key`` from the swarm, otherwise from its registry."""

    name: str = ""
    key: str = ""
    size_bytes: int = 0
    auth: RegistryAuth = RegistryAuth()
    #: Whether only a rollback needs the image. The copy then does not get the name, under which Docker Compose
    #: would start that earlier release.
    is_for_rollback: bool = False


class ImagePush(Object, frozen=True):
    """An image on its way to nodes, by the ``key`` of its content."""

    key: str = ""
    push_id: str = ""
    arrivals: tuple[ImageArrival, ...] = ()
    warnings: tuple[str, ...] = ()


class ImageInfo(Object, frozen=True):
    """An image as its host's engine shows it. ``names`` and ``digests`` are as in Docker's ``RepoTags`` and
    ``RepoDigests``; ``parent`` is the id of the image that the classic builder made it from."""

    node_id: str = ""
    hostname: str = ""
    id: str = ""
    key: str = ""
    names: tuple[str, ...] = ()
    digests: tuple[str, ...] = ()
    created_s: int = 0
    size_bytes: int = 0
    labels: dict[str, str] = {}
    parent: str = ""
    #: Filled in by the leader if a service has the image: ``NodeImage.source_tags``.
    source_tags: tuple[str, ...] = ()


class ImageInventory(Object, frozen=True):
    """A node's images, the ids of those that pyswarm put there and that newer ones have superseded, and the wanted
    images that are on their way or did not arrive."""

    images: tuple[ImageInfo, ...] = ()
    superseded: tuple[str, ...] = ()
    arrivals: tuple[ImageArrival, ...] = ()
    #: Only a node with superseded images looks.
    is_low_on_space: bool = False


class ImageFilter(Object, frozen=True):
    """Docker's filters for images. When images are removed, those that are called one of ``keep`` stay."""

    filters: dict[str, tuple[str, ...]] = {}
    keep: tuple[str, ...] = ()


class ImagesPruned(Object, frozen=True):
    """What a node removed, in the engine's words."""

    node_id: str = ""
    hostname: str = ""
    removed: tuple[str, ...] = ()
    reclaimed_bytes: int = 0


class RemovalCheck(Object, frozen=True):
    """Whether an image may be removed from a host. ``needed_by`` is the service for which it is the last copy.
    ``keeps_parents``: a service needs one of its nameless parents, which the engine would remove with it."""

    needed_by: str = ""
    keeps_parents: bool = False

"""Image metadata that managers and nodes exchange."""

from pyswarm.common.types.base import Object
from pyswarm.common.types.service import RegistryAuth

#: What to do about an image that an engine cannot export. BuildKit downloads the layers that a pull has skipped.
INCOMPLETE_REMEDY = "install docker's buildx plugin, and build the image again, as with 'compose up --build'"


class ImageQuery(Object, frozen=True):
    """Asks a node for its container image with this ``name`` or, if ``key`` is given, for its image whose content
    has that hash.

    With a ``push_id``, it asks instead how much the node has received of the image that this run of ``image push``
    sends to it.
    """

    name: str = ""
    key: str = ""
    push_id: str = ""


class ImageCopy(Object, frozen=True):
    """Describes the container image that one node has under a name, for example by the hash of its content
    (``key``), its size and its CPU architecture.
    """

    node_id: str = ""
    hostname: str = ""
    #: The key of the image's content (``common.docker.image_content``); empty if the node has no usable image.
    key: str = ""
    size_bytes: int = 0
    #: Whether the image came from the swarm. Such an image is replaced when its name comes to mean another image.
    from_swarm: bool = False
    #: When the image was built or, unless it came from the swarm, last tagged; by the node's clock. 0 if unknown.
    changed_s: float = 0.0
    #: Whether the engine lists an image of that name, but lacks parts of it. Such a copy has no key.
    is_incomplete: bool = False
    #: The image's CPU architecture, such as ``amd64``.
    architecture: str = ""
    #: Whether the image has the tag that ``compose`` gives its builds.
    has_source_tag: bool = False
    #: The key of the image that had the name on the node, and kept it, when this image came from the swarm.
    came_after: str = ""


class ImageOrder(Object, frozen=True):
    """The order for a node to send an image to the manager at ``addr``, which knows the transfer by
    ``order_id``.
    """

    name: str = ""
    key: str = ""
    addr: str = ""
    order_id: str = ""


#: The values of ``ImageArrival.state``.
THERE, COMING, FAILED = "there", "coming", "failed"


class ImageArrival(Object, frozen=True):
    """The progress of an image that a node was told to fetch."""

    node_id: str = ""
    hostname: str = ""
    key: str = ""
    state: str = COMING
    #: Both sizes count only the layers that the node lacks, and are unknown at first.
    received_bytes: int = 0
    total_bytes: int = 0
    error: str = ""
    #: The image's name. Set only for the copies that the swarm makes by itself.
    name: str = ""


class WantedImage(Object, frozen=True):
    """The leader's order for a node to fetch a container image: from within the swarm if ``key``, the hash of the
    image's content, is set, and otherwise from its registry.
    """

    name: str = ""
    key: str = ""
    size_bytes: int = 0
    auth: RegistryAuth = RegistryAuth()
    #: Whether only a rollback needs the image. The copy then does not get the name, under which Docker Compose
    #: would start that earlier release.
    is_for_rollback: bool = False


class ImagePush(Object, frozen=True):
    """The progress on each node of one ``image push``, which copies a container image to the swarm's nodes.
    ``key`` is the hash of the image's content.
    """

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
    #: The image's CPU architecture, such as ``amd64``.
    architecture: str = ""
    #: The ``NodeImage.source_tags``, which the leader fills in if a service uses the image.
    source_tags: tuple[str, ...] = ()


class ImageInventory(Object, frozen=True):
    """A node's list of its images, and of the images that it is still fetching."""

    images: tuple[ImageInfo, ...] = ()
    #: The IDs of the images that pyswarm put on the node, and that newer images have superseded.
    superseded: tuple[str, ...] = ()
    #: The wanted images that are on their way, or did not arrive.
    arrivals: tuple[ImageArrival, ...] = ()
    #: Whether the disk with the images is low on space. Only a node with superseded images checks that.
    is_low_on_space: bool = False
    #: The content hashes of the images that the node has saved outside its engine, and its room for further
    #: images.
    saved: tuple[str, ...] = ()
    room_to_save_bytes: int = 0
    #: The CPU architectures for which the node has an emulator.
    emulated: tuple[str, ...] = ()


class ImageFilter(Object, frozen=True):
    """Selects images to list or to prune, with Docker's filters."""

    filters: dict[str, tuple[str, ...]] = {}
    #: The names of images that are not removed.
    keep: tuple[str, ...] = ()


class ImagesPruned(Object, frozen=True):
    """The result of pruning one node's images: what was removed, in the engine's words, and the space that this
    freed.
    """

    node_id: str = ""
    hostname: str = ""
    removed: tuple[str, ...] = ()
    reclaimed_bytes: int = 0


class RemovalCheck(Object, frozen=True):
    """A node's verdict on whether an image may be removed from its host."""

    #: A service that needs this host's copy of the image, usually because it is the last copy; empty if the image
    #: may be removed.
    needed_by: str = ""
    #: Whether a service needs one of the image's nameless parents, which the engine would remove with the image.
    keeps_parents: bool = False

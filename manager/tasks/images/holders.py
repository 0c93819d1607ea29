"""Which nodes have the images that no registry is known to have. Pure."""

from collections.abc import Iterable

from pyswarm.common.docker.labels import ONE_OFF_LABEL, PROJECT_LABEL
from pyswarm.common.types import Node, ServiceSpec


def is_local(spec: ServiceSpec) -> bool:
    """Whether the service's image came from a node, and not from a registry."""
    return bool(spec.pyswarm.image_key) and "@" not in spec.image


def is_of_project(spec: ServiceSpec) -> bool:
    """Whether ``compose up`` or ``compose run`` has made the service."""
    return PROJECT_LABEL in spec.labels or ONE_OFF_LABEL in spec.labels


def needs_reserve(spec: ServiceSpec) -> bool:
    """Whether a manager keeps a copy of the service's image from a registry, for a failover."""
    is_lasting = PROJECT_LABEL in spec.labels and ONE_OFF_LABEL not in spec.labels
    return is_lasting and "@" in spec.image and not spec.mode.is_global


def holders(nodes: Iterable[Node]) -> dict[str, frozenset[str]]:
    """The ids of the nodes that have an image, also of those that are down, by its key. A key is absent until a
    node has reported it."""
    found: dict[str, set[str]] = {}
    for node in nodes:
        for image in node.images:
            found.setdefault(image.key, set()).add(node.id)
    return {key: frozenset(node_ids) for key, node_ids in found.items()}


def source_tags(nodes: Iterable[Node]) -> dict[str, tuple[str, ...]]:
    """The tags that say what each image was built from, by its key."""
    return {image.key: image.source_tags for node in nodes for image in node.images if image.source_tags}

"""Tells which images of services are pinned to a node's copy instead of a registry's digest, and which nodes have
them. Pure.
"""

from collections.abc import Iterable

from pyswarm.common.docker.labels import ONE_OFF_LABEL, PROJECT_LABEL
from pyswarm.common.types import Node, ServiceSpec


def is_local(spec: ServiceSpec) -> bool:
    """Returns whether the service's image is pinned to the content that a node had under its name, and not to a
    registry's digest.
    """
    return bool(spec.pyswarm.image_key) and "@" not in spec.image


def is_of_project(spec: ServiceSpec) -> bool:
    """Returns whether ``compose up`` or ``compose run`` has created the service."""
    return PROJECT_LABEL in spec.labels or ONE_OFF_LABEL in spec.labels


def needs_reserve(spec: ServiceSpec) -> bool:
    """Returns whether a manager should keep a spare copy of the service's registry image, for a failover.

    That is so for the services of Compose projects whose image has a digest, except one-off and global services.
    """
    is_lasting = PROJECT_LABEL in spec.labels and ONE_OFF_LABEL not in spec.labels
    return is_lasting and "@" in spec.image and not spec.mode.is_global


def holders(nodes: Iterable[Node]) -> dict[str, frozenset[str]]:
    """Returns, by the content hash of each image, the IDs of the nodes that have reported the image, including
    nodes that are down.
    """
    found: dict[str, set[str]] = {}
    for node in nodes:
        for image in node.images:
            found.setdefault(image.key, set()).add(node.id)
    return {key: frozenset(node_ids) for key, node_ids in found.items()}


def source_tags(nodes: Iterable[Node]) -> dict[str, tuple[str, ...]]:
    """Returns, by the content hash of each image that ``pyswarm compose`` has built, its tags of the form
    ``NAME:TAG-source-DIGEST``, which identify the source files of the build. The tags are read from the nodes'
    stored image lists.
    """
    return {image.key: image.source_tags for node in nodes for image in node.images if image.source_tags}

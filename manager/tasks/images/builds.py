"""Tells which images of services were built by ``pyswarm compose``, and on which CPU architecture they run.
Pure.
"""

from collections.abc import Iterable, Iterator, Sequence

from pyswarm.common.docker.architecture import architecture
from pyswarm.common.types import ImageCopy, Node, Service, ServiceSpec
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.images.holders import holders, is_local, is_of_project, source_tags


def architecture_of(node: Node) -> str:
    """Returns the node's CPU architecture as images name it, such as ``amd64``."""
    return architecture(node.description.platform.architecture)


def is_mixed(nodes: Iterable[Node]) -> bool:
    """Returns whether the nodes have reported more than one CPU architecture."""
    return len(set(map(architecture_of, nodes)) - {""}) > 1


def build_architecture(view: View, spec: ServiceSpec, copies: Sequence[ImageCopy]) -> str:
    """Returns the CPU architecture that a service must run on if it uses the first of ``copies``, the images that
    nodes have under its image's name.

    Returns an empty string unless the service belongs to a Compose project and ``pyswarm compose`` has built that
    image.
    """
    first, nodes = copies[0], view.nodes.values()
    managers = {node.id for node in view.nodes.managers()}
    # Only managers build, so only their tags are believed.
    is_tagged = any(c.has_source_tag and c.key == first.key and c.node_id in managers for c in copies)
    holder = view.nodes.get(first.node_id)
    if holder is None or not is_of_project(spec) or not (is_tagged or first.key in source_tags(nodes)):
        return ""
    # A build for a platform that no node has is meant for emulation on its host.
    is_native = first.architecture and first.architecture in map(architecture_of, nodes)
    return first.architecture if is_native else architecture_of(holder)


def unmarked_builds(view: View) -> Iterator[tuple[Service, str]]:
    """Yields each service whose image ``pyswarm compose`` has built but whose spec has no ``build_architecture``
    yet, with the CPU architecture to store there.

    Such a service was deployed before release 0.5 introduced that field. A service whose image or tasks are on
    hosts of two architectures is skipped, so that no task loses its host.
    """
    nodes = view.nodes.values()
    built, having = source_tags(nodes), holders(nodes)
    for service in view.services.values():
        spec, key = service.spec, service.spec.pyswarm.image_key
        if is_local(spec) and is_of_project(spec) and key in built and not spec.pyswarm.build_architecture:
            node_ids = having[key] | {task.node_id for task in view.tasks.by_service(service.id) if task.is_wanted}
            found = {architecture_of(node) for node in map(view.nodes.get, node_ids) if node is not None}
            if len(found) == 1 and "" not in found:
                yield service, found.pop()

"""Decides which of the listed volumes are a stack's. ``common/services/volume_removal.py`` says which of those
``compose down -v`` removes.

1. A volume that the swarm has created for a stack usually has the stack's label on its Docker engine.
2. An engine cannot add labels, so a volume that was there before the stack has the label only in the managers'
   record of it. The list shows that label if the volume was restored, or if Docker Compose has made it for the
   same project. Otherwise the record proves nothing: an external volume gets the label there if its name begins
   with the stack's.
3. A filter for a stack's label does not select a volume that Docker Compose has taken back from the swarm,
   although its engine may still have the label. This is checked only for volumes in which no service keeps data,
   on nodes that have listed their volumes.
"""

from collections.abc import Collection, Sequence

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.ownership import is_volume_of_compose
from pyswarm.common.services.volume_removal import provenance_in_labels
from pyswarm.common.types import VolumeInfo
from pyswarm.common.types.volume import ForeignUse
from pyswarm.manager.consensus.state import View
from pyswarm.manager.control.asked_nodes import left_out
from pyswarm.manager.control.volumes.filters import Filters
from pyswarm.manager.nodes.queries import QueryBroker
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.moved_out import compose_projects_of
from pyswarm.proto.queries import FOREIGN_USE


def with_provenance(view: View, volume: VolumeInfo) -> VolumeInfo:
    """Returns a listed volume with its provenance, and with the labels that only its record has."""
    if volume.stored is None:
        return replace(volume, provenance=provenance_in_labels(volume.labels))
    spec, provenance = volume.stored.spec, Dataset(volume.stored).owners.provenance(view)
    labels, stack = volume.labels, spec.labels.get(STACK_LABEL)
    if spec.image_mount is not None:
        labels = {**spec.labels, **labels}
    elif stack and Dataset(volume.stored).is_from_restore:
        labels = {**labels, STACK_LABEL: stack}
    elif stack and is_volume_of_compose(volume.name, labels, stack):
        labels = {STACK_LABEL: stack, **labels}
    return replace(volume, labels=labels, provenance=provenance)


def selects_stack(wanted: Filters) -> bool:
    """Returns whether the filters ask for the volumes of one stack."""
    return any(label.startswith(f"{STACK_LABEL}=") for label in wanted.get("label", ()))


async def without_moved_out(
    view: View, queries: QueryBroker, volumes: Sequence[VolumeInfo], silent_ids: Collection[str]
) -> tuple[list[VolumeInfo], list[str]]:
    """Returns a stack's volumes without those that Docker Compose has taken back from the swarm, and a warning for
    each node that did not answer which those are. On such a node, all volumes in which no service keeps data are
    left out.

    The nodes ``silent_ids`` have not listed their volumes, so they are not asked again, and their volumes stay in
    the result.
    """
    names_by_node: dict[str, list[str]] = {}
    for volume in volumes:
        if volume.claims or volume.node_id in silent_ids:
            continue
        if view.nodes.get(volume.node_id) is not None:
            names_by_node.setdefault(volume.node_id, []).append(volume.name)
    answers = await queries.ask_all(FOREIGN_USE, names_by_node)
    remaining = []
    for volume in volumes:
        if volume.name in names_by_node.get(volume.node_id, ()):
            if volume.node_id in answers.failed:
                continue
            use = answers.replies[volume.node_id].get(volume.name, ForeignUse())
            if volume.labels[STACK_LABEL] in compose_projects_of(volume.stored, use):
                continue
        remaining.append(volume)
    return remaining, left_out({node_id: view.nodes.find(node_id) for node_id in names_by_node}, answers)

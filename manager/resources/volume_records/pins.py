"""Recognizes the update that removes a *pin*: the placement constraint that ``compose up`` adds to keep a service
with data which the managers cannot follow. Earlier releases also added it for shared volumes and paths. Pure.
"""

from msgspec.structs import replace

from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL
from pyswarm.common.types import ServiceSpec


def only_unpins(spec: ServiceSpec, present: ServiceSpec) -> bool:
    """Returns whether ``spec`` differs from the service's ``present`` spec, and only in one or both of two ways:
    it drops the placement constraint that ``compose up`` had added to keep the service with its data, or it lists
    the service's host paths in ``PATHS_LABEL``. The constraint may stay, without the label that marks it as added,
    if the user's file has it too.

    Returns False if ``present`` has no such constraint and has ``PATHS_LABEL`` already.
    """
    added, paths = present.labels.get(HOST_LABEL), spec.labels.get(PATHS_LABEL)
    if added is None and (paths is None or PATHS_LABEL in present.labels):
        return False
    template, placement = present.task_template, present.task_template.placement
    labels = {key: value for key, value in present.labels.items() if key != HOST_LABEL or key in spec.labels}
    if paths is not None:
        labels[PATHS_LABEL] = paths
    kept = tuple(
        text for text in placement.constraints if text != added or text in spec.task_template.placement.constraints
    )
    return spec != present and spec == replace(
        present, labels=labels, task_template=replace(template, placement=replace(placement, constraints=kept))
    )

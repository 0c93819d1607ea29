"""Finds the service or volume that each problem is about. Pure."""

from collections.abc import Iterable

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types.status import ProblemKey, ProblemSubject
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import only_project
from pyswarm.manager.resources.volume_records.naming import backed_up_bytes, display_name


def subjects_of(view: View, keys: Iterable[ProblemKey]) -> dict[str, ProblemSubject]:
    """Returns the subjects by problem ID, for the problems that are about a service or a volume."""
    by_uid = {volume.uid: volume for volume in view.volumes.values() if volume.uid}
    sizes, found = backed_up_bytes(view.backups.values()), {}
    for key in keys:
        if (service := view.services.get(key.subject_id)) is not None:
            name, project = service.spec.name, service.spec.labels.get(STACK_LABEL, "")
            found[key.id] = ProblemSubject(project=project, name=name, display_name=name)
        elif (volume := view.volumes.get(key.subject_id) or by_uid.get(key.subject_id)) is not None:
            found[key.id] = ProblemSubject(
                project=only_project(view, [volume]),
                name=volume.spec.name,
                display_name=display_name(view, volume),
                size_bytes=sizes.get(volume.uid, 0),
            )
    return found

"""Finds the service or volume that each problem is about. Pure."""

from collections.abc import Iterable

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types.status import ProblemSubject
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import only_project
from pyswarm.manager.resources.volume_records.naming import backed_up_bytes, display_name


def subjects_of(view: View, problem_ids: Iterable[str]) -> dict[str, ProblemSubject]:
    """Returns the subjects by problem ID, for the IDs of the form ``KIND/OBJECT[/ASPECT]`` whose object is the ID
    of a service, or the ID or ``uid`` of a volume.
    """
    by_uid = {volume.uid: volume for volume in view.volumes.values() if volume.uid}
    sizes, found = backed_up_bytes(view.backups.values()), {}
    for problem_id in problem_ids:
        key = problem_id.partition("/")[2].partition("/")[0]
        if (service := view.services.get(key)) is not None:
            name, project = service.spec.name, service.spec.labels.get(STACK_LABEL, "")
            found[problem_id] = ProblemSubject(project=project, name=name, display_name=name)
        elif (volume := view.volumes.get(key) or by_uid.get(key)) is not None:
            found[problem_id] = ProblemSubject(
                project=only_project(view, [volume]),
                name=volume.spec.name,
                display_name=display_name(view, volume),
                size_bytes=sizes.get(volume.uid, 0),
            )
    return found

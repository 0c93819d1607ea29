"""Makes one notice for each project that has newer images, for the status and the summary. Pure."""

from itertools import groupby

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.services.rehearsal_verdict import update_command, verdict
from pyswarm.common.text import abridged
from pyswarm.common.types.drill import Rehearsal
from pyswarm.common.types.image_checks import ImageNotice, NewerImage
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.image_checks.tags import newer_images
from pyswarm.manager.volume_data.drills.rehearsal import can_rehearse, is_current, known_update
from pyswarm.manager.volume_data.projects import data


def image_notices(view: View) -> tuple[ImageNotice, ...]:
    """Returns the notices, by project. The services without a project or stack share one notice."""
    by_project = groupby(newer_images(view, view.services.values()), key=lambda image: image.project)
    return tuple(_notice(view, project, tuple(images)) for project, images in by_project)


def rehearsal_for(view: View, project: str) -> Rehearsal | None:
    """Returns the project's last rehearsal, unless the project or one of the rehearsed tags has changed since."""
    if (last := view.rehearsals.get(project)) is None or not is_current(view, last):
        return None
    return last if set(known_update(view, project)).issuperset(last.result.plan.images) else None


def _notice(view: View, project: str, images: tuple[NewerImage, ...]) -> ImageNotice:
    tags = sorted({image.tag for image in images})
    owner = f"project {project}" if project else abridged([image.service for image in images])
    rehearsal = rehearsal_for(view, project)
    if rehearsal is not None and rehearsal.result.outcome == "passed":
        command = update_command(rehearsal, is_stack=data.is_stack(view, project))
    elif project and can_rehearse(view, project):
        command = data.project_command(view, project, "drill", option("--pull"))
    else:
        command = command_line("pyswarm image outdated")
    return ImageNotice(
        project=project,
        title=f"{'Newer images' if len(tags) > 1 else 'A newer image'} for {owner}: {abridged(tags)}",
        images=images,
        since=min(image.since for image in images),
        verdict="" if rehearsal is None else verdict(rehearsal),
        command=command,
    )

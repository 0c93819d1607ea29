"""Makes one notice for each project that has newer images, for the status and the summary. Pure."""

from itertools import groupby

from pyswarm.common.command_lines import command_line
from pyswarm.common.text import abridged
from pyswarm.common.types.image_checks import ImageNotice, NewerImage
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.image_checks.tags import newer_images


def image_notices(view: View) -> tuple[ImageNotice, ...]:
    """Returns the notices, by project. The services without a project or stack share one notice."""
    by_project = groupby(newer_images(view, view.services.values()), key=lambda image: image.project)
    return tuple(_notice(project, tuple(images)) for project, images in by_project)


def _notice(project: str, images: tuple[NewerImage, ...]) -> ImageNotice:
    tags = sorted({image.tag for image in images})
    owner = f"project {project}" if project else abridged([image.service for image in images])
    return ImageNotice(
        project=project,
        title=f"{'Newer images' if len(tags) > 1 else 'A newer image'} for {owner}: {abridged(tags)}",
        images=images,
        since=min(image.since for image in images),
        command=command_line("pyswarm image outdated"),
    )

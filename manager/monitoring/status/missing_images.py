"""Finds the services whose image no host has any more, as after ``docker image prune``, for the status. Pure."""

from collections.abc import Collection

from pyswarm.common.command_lines import command_line, option
from pyswarm.common.types import Service, TaskState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.images.holders import holders


def missing_images(view: View, keys: Collection[str]) -> dict[str, Problem]:
    """Returns a problem for each service whose container image no node has, by the service's ID.

    ``keys`` identify the images that were found missing, as ``image_key`` in a service's spec does. A job that has
    completed and has no schedule is left out.
    """
    if not keys:
        return {}
    # A node may have reported one of these images since they were found missing.
    missing = set(keys) - holders(view.nodes.values()).keys()
    return {
        service.id: _problem(service)
        for service in view.services.values()
        if service.spec.pyswarm.image_key in missing and not _is_finished_job(view, service)
    }


def _is_finished_job(view: View, service: Service) -> bool:
    """Returns whether the service is a job without a schedule whose wanted tasks have all completed, so that it
    does not run again by itself.
    """
    if not service.spec.mode.is_job or service.schedule is not None:
        return False
    return all(
        task.status.state is TaskState.COMPLETE for task in view.tasks.by_service(service.id) if task.is_wanted
    )


def _problem(service: Service) -> Problem:
    name, image = service.spec.name, service.spec.image
    is_build = bool(service.spec.pyswarm.build_architecture)
    is_active = service.stopped is None and service.spec.replicas > 0
    if is_build:
        effect, remedy = (
            "No new task can start",
            "Run 'pyswarm compose up' in the project's directory to build it.",
        )
    else:
        effect = "A new task uses any image of that name that a registry or its host has, or fails"
        remedy = "Build, load or pull the image on a manager, and update the service."
    return Problem(
        severity=Severity.ERROR if is_build and is_active else Severity.WARNING,
        kind="service",
        subject_id=service.id,
        aspect="image",
        name=name,
        title=f"{'Job' if service.spec.mode.is_job else 'Service'} {name} has lost its image",
        cause=f"No host has the deployed image {image} any more, as after 'docker image prune -a'. {effect}.",
        remedy=remedy,
        commands=() if is_build else (command_line("pyswarm service update", option("--image", image), name),),
    )

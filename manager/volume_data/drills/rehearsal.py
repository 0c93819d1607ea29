"""Plans the rehearsal of an update, which is a drill with today's settings and the newer images. Pure.

1. The update has the services that are known to have a newer image. A scheduled job is not run, so it is part of
   the update only if another service rehearses its image.
2. The jobs that services wait for are run. So is a job that gets a newer image, because its update runs it.
   A service that has exited with 0 and is not restarted, such as a stack's migration, counts as a job.
3. A rehearsal is refused if it has to leave out a changed service, such a job, or a service with data on which
   these depend. None of them is optional. Without ``depends_on``, they may use the data of any other service, so
   a service whose data is not restored then counts too.
4. A copy pulls its newer image by the digest alone, so that no tag moves on its host.
5. An update may be deployed only while the project has the key that it had in the rehearsal.
6. A newer image can reveal a service's secrets and configs, and a limited user may be the one who pushes it. So
   the user needs the grants for the changed services. A scheduled rehearsal needs them of each limited operator of
   the stack, as these can turn it on and read its output.
7. The copy of a sidecar joins the copy of its owner. Unless rule 3 needs the sidecar, it is optional.
"""

import hashlib
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import product
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.command_lines import option, quoted_command
from pyswarm.common.docker.host_paths import may_hold_data
from pyswarm.common.docker.image import repository_of
from pyswarm.common.docker.image_volumes import UNCHECKED, added_volumes, moved_volumes
from pyswarm.common.docker.labels import IMAGE_CHECK_LABEL, SCHEDULE_LABEL
from pyswarm.common.docker.recorded_paths import source_of
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.services.sidecars import owner_name
from pyswarm.common.text import abridged
from pyswarm.common.types import Service, Task, User, Volume
from pyswarm.common.types.drill import DrillPlan, DrillRequest, ImageChange, Rehearsal
from pyswarm.common.types.drill_order import DrillService
from pyswarm.common.types.usage import Usage
from pyswarm.manager.access.users.rights import require_usable_files
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.mounts import outlives_task
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.image_checks.tags import newer_images
from pyswarm.manager.volume_data.drills.copies import ProjectBackups, ServiceCopy, copy_of
from pyswarm.manager.volume_data.drills.past import TODAY, PastService, as_today, present_services
from pyswarm.manager.volume_data.drills.planner import PlannedDrill, plan_copies, project_backups, require_services
from pyswarm.manager.volume_data.projects import choice, data

_MAX_NAMED = 3


class PlannedRehearsal(NamedTuple):
    """The drill with the newer images, and the key of the project for which it was planned."""

    drill: PlannedDrill
    project_key: str


def known_update(view: View, project: str) -> tuple[ImageChange, ...]:
    """Returns the newer image of each of the project's services that is known to have one."""
    services = {service.spec.name: service for service in present_services(view, project)}
    return tuple(
        ImageChange(image.service, services[image.service].spec.image, f"{image.tag}@{image.newer_digest}")
        for image in newer_images(view, services.values())
    )


def project_key(view: View, project: str) -> str:
    """Returns a hash that changes with each deployment of the project, and with each change of its services. Their
    specs have the versions of their secrets and configs.
    """
    services = [(each.id, each.spec, each.stopped is None) for each in present_services(view, project)]
    last_numbers = [deployment.number for deployment in history_of(view, project)[-1:]]
    return hashlib.sha256(msgspec.msgpack.encode((services, last_numbers), order="sorted")).hexdigest()[:32]


def is_current(view: View, rehearsal: Rehearsal) -> bool:
    """Returns whether the project is still as it was rehearsed."""
    return rehearsal.project_key == project_key(view, rehearsal.id)


def can_rehearse(view: View, project: str) -> bool:
    """Returns whether the project has a backup, or no data."""
    volumes = data.volumes_of(view, project)
    return not volumes or bool(choice.latest_backups(view, volumes))


def plan_rehearsal(
    view: View,
    project: str,
    request: DrillRequest,
    usage: Usage,
    withheld: Mapping[str, str],
    users: Iterable[User],
) -> PlannedRehearsal:
    """Returns the plan for rehearsing the project's update. Takes the arguments and raises the errors of
    ``plan_drill``, and also raises FailedPrecondition if there is no update, or by rule 3. Raises
    PermissionDenied if one of the ``users`` lacks a grant (rule 6).
    """
    require_services(view, project)
    services, update = present_services(view, project), known_update(view, project)
    past = _todays_services(view, services, {change.service for change in update})
    tested = {change.service: change for change in update if _is_started(past[change.service])}
    if not tested:
        pull = quoted_command("pyswarm compose", option("-p", project), "pull")
        remedy = "deploy the stack again" if data.is_stack(view, project) else f"use {pull} and then 'up'"
        raise FailedPrecondition(
            f"only scheduled jobs have newer images, and no rehearsal runs them: {remedy}"
            if update
            else f"no newer image is known for project {project}: 'pyswarm image outdated' asks the registries"
        )
    for user, name in product(users, tested):
        require_usable_files(user, past[name].spec.task_template, view)
    available = ProjectBackups(project, [], {}, {})
    if data.volumes_of(view, project):
        available = project_backups(view, project, request, withheld)
    drill = plan_copies(view, past, available, usage, TODAY)
    required = _required(past, tested.keys()) | _unrestored_peers(view, past, tested.keys(), available)
    if missing := [f"{left.name}, as {left.reason}" for left in drill.shown.left_out if left.name in required]:
        raise FailedPrecondition(
            f"the update cannot be rehearsed without {abridged(missing, _MAX_NAMED)}. Remove the cause, or keep "
            f"the image of a service with the label {IMAGE_CHECK_LABEL}=false"
        )
    copies = []
    for copy in drill.services:
        own = replace(copy, is_optional=(copy.is_optional or bool(copy.owner)) and copy.name not in required)
        if (change := tested.get(copy.name)) is not None:
            by_digest = f"{repository_of(change.new.partition('@')[0])}@{change.new.partition('@')[2]}"
            own = _with_image(own, by_digest, _volume_paths(copy.task, available.volumes))
        copies.append(own)
    shown = _shown(drill, update, tested)
    return PlannedRehearsal(drill._replace(services=tuple(copies), shown=shown), project_key(view, project))


def limited_operators(view: View, project: str) -> list[User]:
    """Returns the operators who are limited to stacks, and have the project among these."""
    users = view.cluster.access.users if view.cluster is not None else ()
    return [user for user in users if user.role == "operator" and project in user.stacks]


def with_todays_images(drill: PlannedDrill) -> PlannedDrill:
    """Returns a rehearsal's drill with the images that the project had when the rehearsal began."""
    old = {change.service: change.old for change in drill.shown.images}
    copies = (_with_image(copy, old[copy.name], ()) if copy.name in old else copy for copy in drill.services)
    return drill._replace(services=tuple(copies))


def record(tx: Transaction, rehearsal: Rehearsal) -> None:
    """Stores the rehearsal as its project's last one. The results of the project's drills stay as they are.

    A scheduled rehearsal that could not run only dates the record of a pass of the same update, as a user may have
    rehearsed it with ``--all``.
    """
    if (stored := tx.view.rehearsals.get(rehearsal.id)) is None:
        tx.create(rehearsal)
    elif (
        rehearsal.is_scheduled
        and (stored.result.outcome, rehearsal.result.outcome) == ("passed", "not run")
        and stored.update_id == rehearsal.update_id
    ):
        tx.update(replace(stored, updated_at=tx.now))
    else:
        tx.update(replace(rehearsal, version=stored.version, created_at=stored.created_at))


def _todays_services(view: View, services: Iterable[Service], changed: Collection[str]) -> dict[str, PastService]:
    """Returns the services by name, with the jobs that are run by rule 2."""
    past = {
        service.spec.name: as_today(view, service)._replace(owner=owner_name(service.spec)) for service in services
    }
    for name, service in past.items():
        if service.is_job:
            past[name] = service._replace(is_run=name in changed and SCHEDULE_LABEL not in service.spec.labels)
        elif service.present is not None and service.present.stopped is not None:
            past[name] = service._replace(obstacle="it is stopped")
        elif service.spec.replicas == 0 and name not in changed:
            past[name] = service._replace(obstacle="it has no replicas")
    waiting = [service for service in past.values() if _is_started(service) and not service.obstacle]
    while waiting:
        for needed in waiting.pop().spec.pyswarm.depends_on:
            job = past.get(needed.service)
            if job is None or _is_started(job):
                continue
            if needed.condition == "completed" or SCHEDULE_LABEL not in job.spec.labels:
                past[needed.service] = job._replace(is_run=True)
                waiting.append(job)
    return past


def _is_started(service: PastService) -> bool:
    return service.is_run or not service.is_job


def _required(past: Mapping[str, PastService], changed: Iterable[str]) -> set[str]:
    """Returns the names of the services that a rehearsal needs by rule 3."""
    required = {*changed, *(name for name, service in past.items() if service.is_run)}
    seen, waiting = set(required), list(required)
    while waiting:
        for name in past[waiting.pop()].needed_names:
            if name in past and name not in seen:
                seen.add(name)
                waiting.append(name)
    required |= {name for name in seen if _writes_data(past[name].task)}
    return required | {past[name].owner for name in required if past[name].owner}


def _unrestored_peers(
    view: View, past: Mapping[str, PastService], changed: Collection[str], available: ProjectBackups
) -> set[str]:
    """Returns the services that get no copy only because their data is not restored, and which a changed service
    or a job may use because it names no dependencies.
    """
    tested = (name for name, service in past.items() if name in changed or service.is_run)
    undeclared = {name for name in tested if not past[name].spec.pyswarm.depends_on}
    found = set()
    for name, service in past.items():
        if undeclared - {needed.service for needed in service.spec.pyswarm.depends_on}:
            copy = copy_of(view, service, available._replace(obstacles={}))
            if isinstance(copy, ServiceCopy) and any(each.id in available.obstacles for each in copy.volumes):
                found.add(name)
    return found


def _writes_data(task: Task) -> bool:
    writable = (mount for mount in task.spec.container_spec.mounts if not mount.read_only)
    return any(may_hold_data(source_of(mount)) if source_of(mount) else outlives_task(mount) for mount in writable)


def _volume_paths(task: Task, volumes: Sequence[Volume]) -> tuple[str, ...]:
    """Returns the ``VOLUME`` paths of today's image at which the task has data. A path for which a user has chosen
    ``--keep-data`` or ``--start-empty`` is none any more.
    """
    of_image = added_volumes(task.spec)
    paths = {path for path, name in of_image.items() if any(volume.spec.name == name for volume in volumes)}
    for volume in volumes:
        paths.update(mount.target for mount in volume.declared_at if mount.service_name == task.service_name)
    moves = moved_volumes(task.spec.container_spec.labels)
    return tuple(sorted(paths - {move.path for move in moves if move.target != UNCHECKED}))


def _with_image(copy: DrillService, image: str, volume_paths: tuple[str, ...]) -> DrillService:
    spec = replace(copy.task.spec, container_spec=replace(copy.task.spec.container_spec, image=image))
    return replace(copy, task=replace(copy.task, spec=spec, image_key=""), volume_paths=volume_paths)


def _shown(drill: PlannedDrill, update: Iterable[ImageChange], tested: Mapping[str, ImageChange]) -> DrillPlan:
    """Returns the plan for users, with the update by rule 1."""
    rehearsed, images, notes = {change.new for change in tested.values()}, [], list(drill.shown.notes)
    for change in update:
        if change.new in rehearsed:
            images.append(change)
        if change.service not in tested:
            outcome = "gets the rehearsed image" if change.new in rehearsed else "keeps its image"
            notes.append(f"the scheduled job {change.service} is not run, and {outcome}")
    jobs = tuple(copy.name for copy in drill.services if copy.is_job)
    return replace(drill.shown, images=tuple(images), jobs=jobs, notes=tuple(notes))

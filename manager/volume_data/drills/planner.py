"""Plans the drill of a project: which backups are restored, which services get a copy, and on which host. Pure.

- Each volume gets the backup that ``compose restore`` would take, whether or not a copy mounts it.
- Jobs do not run, except in a rehearsal. A service that depends on a job, or on a service that is
  left out, waits for the dependencies of that service instead.
- A copy that lacks a dependency is *optional* if it has neither data nor a check. It is likely to fail, which
  says nothing about the backups.
- A drill is refused if it can restore no backup, because it would prove nothing.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from graphlib import CycleError, TopologicalSorter
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.command_lines import in_quotes
from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.text import abridged, excerpt
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.drill import DrillPlan, DrillRequest, LeftOutService
from pyswarm.common.types.drill_order import DrillService
from pyswarm.common.types.usage import Usage
from pyswarm.common.values.sizes import human_size
from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.deployments.earlier import deployment_at
from pyswarm.manager.volume_data.backups import large
from pyswarm.manager.volume_data.drills import hosts
from pyswarm.manager.volume_data.drills.copies import Omission, ProjectBackups, ServiceCopy, check_of, copy_of
from pyswarm.manager.volume_data.drills.past import PastService, present_services, services_at
from pyswarm.manager.volume_data.projects import choice, data


class RestoredData(NamedTuple):
    """A volume or path that a drill restores, under its name for users."""

    name: str
    backup: Backup
    is_file: bool


class PlannedDrill(NamedTuple):
    """All that is decided about a drill. ``shown`` is the part that users see."""

    project: str
    node_id: str
    restored: tuple[RestoredData, ...]
    services: tuple[DrillService, ...]
    shown: DrillPlan


def plan_drill(
    view: View, project: str, request: DrillRequest, usage: Usage, withheld: Mapping[str, str]
) -> PlannedDrill:
    """Returns the plan for a drill of the project. ``withheld`` says by ID why the caller may not read a volume,
    in words that follow its name. Raises NotFound if the project has no services, and FailedPrecondition if the
    drill would prove nothing or no node can run it.
    """
    require_services(view, project)
    available = project_backups(view, project, request, withheld)
    if len(available.obstacles) == len(available.volumes):
        raise FailedPrecondition(f"no backup can be drilled: {_obstacles_in_words(view, available)}")
    moment = _moment_of(available.backups.values())
    past = {service.spec.name: service for service in services_at(view, project, moment)}
    return plan_copies(view, past, available, usage, moment)


def require_services(view: View, project: str) -> None:
    """Raises NotFound if the project has no services."""
    if not present_services(view, project):
        raise NotFound(
            f"project {excerpt(project)} has no services: 'pyswarm stack ls' lists all stacks and projects"
        )


def plan_copies(
    view: View, past: Mapping[str, PastService], available: ProjectBackups, usage: Usage, moment: datetime
) -> PlannedDrill:
    """Returns the plan that starts the services ``past``, which are as of ``moment``, from the ``available``
    backups. Raises FailedPrecondition if no node can run it.
    """
    project, volumes = (
        available.project,
        [each for each in available.volumes if each.id not in available.obstacles],
    )
    copies, omissions = _copies(view, past, available, usage)
    size_bytes = sum(large.data_bytes(available.backups[volume.id]) for volume in volumes)
    node = hosts.choose_host(view, list(copies.values()), volumes, size_bytes, usage)
    for name, copy in list(copies.items()):
        if not hosts.fits(copy.service.task, node):
            omissions[name] = Omission(f"{node.display_name} does not meet its constraints or its platform")
            del copies[name]
    for name, copy in list(copies.items()):
        if reason := _why_no_namespace(copy.service, copies, omissions):
            omissions[name] = Omission(reason, is_excused=True)
            del copies[name]
    started = _in_start_order(past, copies)
    unchecked = [name for name in sorted(omissions) if check_of(view, past[name], project)]
    restored = tuple(
        RestoredData(data.shown(view, volume), available.backups[volume.id], FILE_LABEL in volume.spec.labels)
        for volume in volumes
    )
    notes = [note for copy in started for note in past[copy.service.name].notes]
    notes += _data_notes(view, available, _mounted(started), moment)
    shown = DrillPlan(
        hostname=node.display_name,
        backups={part.name: part.backup.fresh_at for part in restored},
        services=tuple(copy.service.name for copy in started),
        checked=tuple(copy.service.name for copy in started if copy.service.check),
        left_out=tuple(LeftOutService(name, omissions[name].reason) for name in sorted(omissions)),
        notes=tuple(dict.fromkeys(notes)),
        volume_count=len(available.volumes),
        untested=tuple(name for name in unchecked if omissions[name].is_excused),
        blocked=tuple(name for name in unchecked if not omissions[name].is_excused),
    )
    return PlannedDrill(project, node.id, restored, tuple(copy.service for copy in started), shown)


def project_backups(
    view: View, project: str, request: DrillRequest, withheld: Mapping[str, str]
) -> ProjectBackups:
    """Returns the project's volumes with their latest backups. Raises FailedPrecondition if there is no backup."""
    volumes = data.volumes_of(view, project)
    if not volumes:
        raise FailedPrecondition(f"project {project} keeps no data, so there are no backups to drill")
    backups, obstacles = choice.latest_backups(view, volumes), {}
    if not backups:
        command = in_quotes(data.project_command(view, project, "backup"))
        raise FailedPrecondition(f"project {project} has no good backup within reach: make one with {command}")
    for volume in volumes:
        if volume.id in withheld:
            obstacles[volume.id] = Omission(withheld[volume.id], is_excused=True)
        elif (backup := backups.get(volume.id)) is None:
            obstacles[volume.id] = Omission("has no good backup within reach")
        elif large.has_large_data(view, backup) and not request.includes_large:
            size = human_size(large.data_bytes(backup))
            obstacles[volume.id] = Omission(f"is large ({size}), and needs --all", is_excused=True)
    return ProjectBackups(project, volumes, backups, obstacles)


def _obstacles_in_words(view: View, available: ProjectBackups) -> str:
    """Returns the volumes that are not restored, each with the reason."""
    omitted = (volume for volume in available.volumes if volume.id in available.obstacles)
    clauses = [f"{data.shown(view, volume)} {available.obstacles[volume.id].reason}" for volume in omitted]
    return ", ".join(clauses)


def _moment_of(backups: Collection[Backup]) -> datetime:
    """Returns the time that the backups stand for: the latest time at which all volumes had the data of their
    backups or, if there is no such time, that of the newest backup.
    """
    return max(min(backup.fresh_at for backup in backups), *(backup.made_at for backup in backups))


def _copies(
    view: View, past: Mapping[str, PastService], available: ProjectBackups, usage: Usage
) -> tuple[dict[str, ServiceCopy], dict[str, Omission]]:
    """Returns the copies of services, and why the other services get none, by name. A job is in neither result,
    unless it has a check or is run.
    """
    copies, omissions = {}, {}
    for name, service in past.items():
        if service.is_job and not service.is_run and not check_of(view, service, available.project):
            continue
        if isinstance(copy := copy_of(view, service, available), Omission):
            omissions[name] = copy
            continue
        memory_bytes = _task_memory_bytes(view, service.task.service_id, usage)
        copies[name] = copy._replace(service=replace(copy.service, memory_bytes=memory_bytes))
    return copies, omissions


def _why_no_namespace(
    service: DrillService, copies: Mapping[str, ServiceCopy], omissions: Mapping[str, Omission]
) -> str:
    """Returns why the copy of a sidecar cannot join its owner's copy, or an empty text."""
    if not service.owner:
        return ""
    need = f"it needs the network namespace of {service.owner}"
    if service.owner in omissions:
        return f"{need}, which is left out because {omissions[service.owner].reason}"
    if service.owner not in copies:
        return f"{need}, which does not run"
    return ""


def _task_memory_bytes(view: View, service_id: str, usage: Usage) -> int:
    """Returns the memory that one live task of the service uses on average, or 0 if that is not known."""
    running = sum(task.status.has_process for task in view.tasks.by_service(service_id))
    used = usage.services.get(service_id)
    return used.memory_bytes // running if used is not None and running else 0


def _in_start_order(past: Mapping[str, PastService], copies: Mapping[str, ServiceCopy]) -> list[ServiceCopy]:
    """Returns the copies in their order of starting, with their dependencies and whether they are optional."""
    graph = {name: past[name].needed_names for name in sorted(past)}
    try:
        order = [name for name in TopologicalSorter(graph).static_order() if name in past]
    except CycleError as exc:
        raise FailedPrecondition(f"the services depend on each other: {abridged(exc.args[1])}") from exc
    awaited: dict[str, set[str]] = {}
    # Dependants cannot count on these services, which are left out or optional.
    doubtful = {name for name in past if name not in copies and not past[name].is_job}
    started = []
    for name in order:
        awaited[name] = set()
        for needed in graph[name]:
            awaited[name] |= {needed} if needed in copies else awaited.get(needed, set())
        if (owner := past[name].owner) and not past[name].awaits_healthy_owner:
            # The owner may become healthy only once its sidecar listens on its port.
            awaited[name].discard(owner)
        copy = copies.get(name)
        tests_data = copy is not None and (copy.volumes or copy.service.check)
        if not tests_data and not doubtful.isdisjoint(graph[name]):
            doubtful.add(name)
        if copy is not None:
            service = replace(copy.service, depends_on=tuple(sorted(awaited[name])), is_optional=name in doubtful)
            started.append(copy._replace(service=service))
    return started


def _mounted(copies: Sequence[ServiceCopy]) -> list[Volume]:
    return list({volume.id: volume for copy in copies for volume in copy.volumes}.values())


def _data_notes(
    view: View, available: ProjectBackups, mounted: Sequence[Volume], moment: datetime
) -> Iterator[str]:
    """Yields a line for the volumes that the drill does not restore, and one for the ``mounted`` volumes whose
    backups are older than the specs of the copies.
    """
    if available.obstacles:
        yield f"not restored: {_obstacles_in_words(view, available)}"
    if (deployment := deployment_at(view, available.project, moment)) is not None:
        older = [volume for volume in mounted if available.backups[volume.id].fresh_at < deployment.created_at]
        since = f"older than deployment {deployment.number}, which the copy runs"
        if len(older) == 1:
            yield f"the backup of {data.shown(view, older[0])} is {since}"
        elif older:
            yield f"{len(older)} of the backups are {since}"

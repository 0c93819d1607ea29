"""Finds the specs, images and secrets with which a project's services ran when a backup was made. Pure.

- The project had the services of the last deployment before that moment.
- A task that ran at that moment says exactly how its service ran, also after ``service update`` or
  ``secret update``. Once such tasks are forgotten, the deployment's record counts.
- Where neither reaches back that far, the present spec or secret is taken, and a note says so.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.image import registry_of
from pyswarm.common.docker.labels import ONE_OFF_LABEL
from pyswarm.common.docker.secrets_configs import FileUse, file_uses
from pyswarm.common.services.drill_labels import check_command
from pyswarm.common.types import Config, RegistryAuth, Secret, Service, ServiceSpec, Task, TaskState
from pyswarm.common.types.deployment import Deployment
from pyswarm.manager.access.registries import ANONYMOUS
from pyswarm.manager.access.users.visibility import stack_of
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.tasks.deployments.earlier import deployment_at, file_version, tasks_at
from pyswarm.manager.tasks.deployments.snapshot import name_of, newest_named
from pyswarm.manager.volume_data.projects import data

#: The moment of a rehearsal's settings, which is after all that has happened.
TODAY = datetime.max.replace(tzinfo=UTC)


class PastService(NamedTuple):
    """A service as it ran at some moment. ``task`` is in no store, and has the spec, the image and the versions of
    the secrets and configs. ``present`` is the service of that name today.
    """

    spec: ServiceSpec
    task: Task
    present: Service | None
    #: Where the task may differ from what ran, in lines for people.
    notes: tuple[str, ...] = ()
    #: Why the service cannot be started as it ran, or an empty text.
    obstacle: str = ""
    #: Whether it is a job, or had done its work and exited, as a service that migrates a database does.
    is_job: bool = False
    #: Whether it is a job that the drill runs, as only a rehearsal does.
    is_run: bool = False
    #: For a sidecar that gets a copy, as it does only in a rehearsal: the service whose network namespace it uses.
    owner: str = ""

    @property
    def latest_spec(self) -> ServiceSpec:
        """The service's present spec, or the past spec if the service is gone."""
        return self.present.spec if self.present is not None else self.spec

    @property
    def needed_names(self) -> list[str]:
        """The names of the service's dependencies, and of its ``owner``."""
        names = [needed.service for needed in self.spec.pyswarm.depends_on]
        return [*names, self.owner] if self.owner else names

    @property
    def awaits_healthy_owner(self) -> bool:
        """Whether the service depends on the health of its ``owner``."""
        dependencies = self.spec.pyswarm.depends_on
        return any((needed.service, needed.condition) == (self.owner, "healthy") for needed in dependencies)


def present_services(view: View, project: str) -> list[Service]:
    """Returns the project's services, without those of ``compose run``."""
    return [service for service in data.services_of(view, project) if ONE_OFF_LABEL not in service.spec.labels]


def services_at(view: View, project: str, moment: datetime) -> Iterator[PastService]:
    """Yields the project's services as they ran at the moment, and then those that it has only today."""
    deployment = deployment_at(view, project, moment)
    present = {service.spec.name: service for service in present_services(view, project)}
    specs = deployment.spec.services if deployment else tuple(service.spec for service in present.values())
    for spec in specs:
        service = present.get(spec.name)
        ran = _task_at(view, service, moment) if service is not None else None
        task = with_image_volumes(view.volumes.values(), _stand_in(spec, ran, service))
        has_completed = ran is None and service is not None and _has_completed(view, service, moment)
        past = PastService(spec, task, service, is_job=spec.mode.is_job or has_completed)
        if ran is None and (spec.replicas == 0 or (deployment and spec.name in deployment.spec.stopped)):
            past = past._replace(obstacle="it did not run when the backups were made")
        elif ran is None and deployment is None:
            past = past._replace(notes=(f"{spec.name} has its present spec: that of the backups' time is gone",))
        yield _with_files(view, project, past, deployment, moment)
    for name in sorted(present.keys() - {spec.name for spec in specs}):
        spec, obstacle = present[name].spec, "it was not deployed when the backups were made"
        task = _stand_in(spec, None, present[name])
        yield PastService(spec, task, present[name], obstacle=obstacle, is_job=spec.mode.is_job)


def as_today(view: View, service: Service) -> PastService:
    """Returns a service with its present spec, whatever its tasks have."""
    spec, running = service.spec, _task_at(view, service, TODAY)
    task = _stand_in(spec, None, service)
    if running is not None:
        task = replace(task, slot=running.slot, node_id=running.node_id, domain_port=running.http_port or None)
    is_job = spec.mode.is_job or (running is None and _has_completed(view, service, TODAY))
    return PastService(spec, with_image_volumes(view.volumes.values(), task), service, is_job=is_job)


def _task_at(view: View, service: Service, moment: datetime) -> Task | None:
    """Returns the task of the service's first slot that ran at the moment, or None if none is remembered."""
    return max(tasks_at(view, service, moment), key=lambda task: (-task.slot, task.created_at), default=None)


def _has_completed(view: View, service: Service, moment: datetime) -> bool:
    """Returns whether the service's last task before the moment has exited with 0, and was not to be restarted.
    A service with a check is meant to keep running, and so never counts as completed.
    """
    earlier = (task for task in view.tasks.by_service(service.id) if task.created_at <= moment)
    if (last := max(earlier, key=lambda task: task.created_at, default=None)) is None:
        return False
    is_done = last.status.state is TaskState.COMPLETE and last.spec.restart_policy.condition != "any"
    return is_done and not check_command(service.spec)


def _stand_in(spec: ServiceSpec, ran: Task | None, present: Service | None) -> Task:
    """Returns a task like the one that ``ran``, or else a task of the first slot of ``spec``."""
    task = Task(
        id=spec.name,
        service_id=present.id if present is not None else "",
        service_name=spec.name,
        service_labels=spec.labels,
        slot=1,
        spec=spec.task_template,
        image_key=spec.pyswarm.image_key,
        build_architecture=spec.pyswarm.build_architecture,
    )
    if ran is not None:
        task = replace(
            task,
            service_labels=ran.service_labels,
            slot=ran.slot,
            node_id=ran.node_id,
            spec=ran.spec,
            image_key=ran.image_key or (task.image_key if ran.spec.container_spec.image == spec.image else ""),
            build_architecture=ran.build_architecture,
            domain_port=ran.http_port or None,
        )
    # Credentials go only to the registry for which they were given.
    if present is None or registry_of(present.spec.image) != registry_of(task.spec.container_spec.image):
        return replace(task, pull_auth=ANONYMOUS)
    return replace(task, pull_auth=RegistryAuth(value=present.pull_auth.value))


def _with_files(
    view: View, project: str, past: PastService, deployment: Deployment | None, moment: datetime
) -> PastService:
    """Returns the service with references to versions of its secrets and configs whose content is still there."""
    container, notes, version_ids = past.task.spec.container_spec, list(past.notes), {}
    for use in file_uses(container):
        if (file := _file_for(view, project, use, deployment, past.present)) is None:
            return past._replace(obstacle=past.obstacle or f"its {use.kind} {use.name} is gone")
        version_ids[use.kind, use.name] = file.id
        if file.id != use.id and (use.id or file.created_at > moment):
            notes.append(f"{use.kind} {use.name} may have had another content at the backups' time, which is gone")
    container = replace(
        container,
        secrets=tuple(replace(ref, secret_id=version_ids["secret", ref.secret_name]) for ref in container.secrets),
        configs=tuple(replace(ref, config_id=version_ids["config", ref.config_name]) for ref in container.configs),
    )
    task = replace(past.task, spec=replace(past.task.spec, container_spec=container))
    return past._replace(task=task, notes=tuple(notes))


def _file_for(
    view: View, project: str, use: FileUse, deployment: Deployment | None, present: Service | None
) -> Secret | Config | None:
    """Returns the version of a secret or config that ``use`` names, or else the version that the deployment has
    recorded, or else the newest version.
    """
    if use.id and (exact := file_version(view, project, use.kind, use.id)) is not None:
        return exact
    for copy in map(view.deployment_files.get, deployment.spec.files if deployment else ()):
        if copy is not None and name_of(copy) == (use.kind, use.name):
            return file_version(view, project, use.kind, copy.id.rpartition("/")[2])
    newest = newest_named(view, (use.kind, use.name))
    # Another stack may have taken the name since. Its secret must not reach this project's check.
    if newest is None or (stack_of(newest, view) not in ("", project) and not still_uses(present, use)):
        return None
    return newest


def still_uses(present: Service | None, use: FileUse) -> bool:
    """Returns whether the service exists, and has a secret or config of that name today."""
    uses = file_uses(present.spec.task_template.container_spec) if present is not None else ()
    return any((kept.kind, kept.name) == (use.kind, use.name) for kept in uses)

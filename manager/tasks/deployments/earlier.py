"""Finds what a project had at an earlier moment: its deployment, its tasks, and its secrets. Pure."""

from datetime import datetime

from msgspec.structs import replace

from pyswarm.common.docker.secrets_configs import FileKind
from pyswarm.common.types import Config, Secret, SecretSpec, Service, Task
from pyswarm.common.types.deployment import Deployment
from pyswarm.manager.consensus.state import View
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.tasks.deployments.history import history_of
from pyswarm.manager.tasks.deployments.snapshot import copy_id


def deployment_at(view: View, project: str, moment: datetime) -> Deployment | None:
    """Returns the project's deployment that was in effect at the moment, or None if its history has none."""
    earlier = [past for past in history_of(view, project) if past.spec.services and past.created_at <= moment]
    return earlier[-1] if earlier else None


def tasks_at(view: View, service: Service, moment: datetime) -> list[Task]:
    """Returns the service's tasks that ran at the moment, as far as they are remembered."""
    running = []
    for task in view.tasks.by_service(service.id):
        since, ended_at = task.status.running_since, task.status.ended_at
        has_ended = task.status.state.ended and (ended_at is None or ended_at <= moment)
        if since is not None and since <= moment and not has_ended:
            running.append(task)
    return running


def file_version(view: View, project: str, kind: FileKind, version_id: str) -> Secret | Config | None:
    """Returns a version of a secret or config with its content, which may be left only in the project's history.
    Returns None if the content is gone.
    """
    if (stored := file_content(view, kind, version_id)) is not None:
        return replace(stored, deployed_digest=b"")
    if (copy := view.deployment_files.get(copy_id(project, (kind, version_id)))) is None:
        return None
    if isinstance(spec := copy.content, SecretSpec):
        return Secret(id=version_id, created_at=copy.created_at, spec=spec)
    return Config(id=version_id, created_at=copy.created_at, spec=spec)

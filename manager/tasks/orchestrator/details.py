"""Describes the cause of a decision for a task's history: what changed in the spec, or what failed. Pure."""

import msgspec

from pyswarm.common.causes import DecisionCause, TaskCause
from pyswarm.common.docker.image_volumes import without_volumes
from pyswarm.common.services.replicas import is_meant_to_end
from pyswarm.common.services.service_versions import ServiceVersion
from pyswarm.common.services.task_texts import without_task_prefix
from pyswarm.common.types import Task, TaskState
from pyswarm.common.types.base import docker_name
from pyswarm.manager.tasks.orchestrator.dirty import has_other_build, has_other_ports

#: Details are stored with every task, so they are kept short.
MAX_DETAIL_CHARS = 200


def changes_of(task: Task, version: ServiceVersion) -> str:
    """Describes how a version's spec differs from a task's, as in ``image busybox:1.35 -> 1.36,
    Env``.
    """
    old, new = without_volumes(task.spec), version.template
    changed = []
    before, after = old.container_spec.image, new.container_spec.image
    if before != after:
        changed.append(f"image {before} -> {after}")
    elif has_other_build(version, task):
        changed.append(f"another build of image {after}")
    changed += [name for name in _differing_fields(old.container_spec, new.container_spec) if name != "Image"]
    changed += [name for name in _differing_fields(old, new) if name != "ContainerSpec"]
    if has_other_ports(version, task):
        changed.append("published ports" if task.ports != version.endpoint.ports else "domains")
    return ", ".join(changed)[:MAX_DETAIL_CHARS]


def ended_unasked(task: Task) -> bool:
    """Returns whether the task failed, was rejected or completed before the managers told it to stop."""
    if task.status.state not in (TaskState.FAILED, TaskState.REJECTED, TaskState.COMPLETE):
        return False
    return task.is_wanted or task.stop_cause in (DecisionCause.ENDED, DecisionCause.NOT_RESTARTED)


def ended_as_meant(task: Task) -> bool:
    """Returns whether an update's task has exited with 0 and was meant to, as a migration is.

    The restart condition alone does not tell, because many servers have ``on-failure`` too. So the slot's old task
    must have completed as well.
    """
    return task.may_complete and task.status.state is TaskState.COMPLETE and is_meant_to_end(task, task.spec)


def was_cut_short(task: Task) -> bool:
    """Returns whether the task's container was stopped from outside, as by an engine that shut down. That says
    nothing about the task's release.
    """
    return task.status.was_interrupted and TaskCause.DISCONNECTED not in task.status.causes


def was_start_cut_short(task: Task) -> bool:
    """Returns whether the task of a service other than a job was cut short before it was ready."""
    return was_cut_short(task) and task.status.running_since is None and task.job_iteration is None


def end_of(task: Task) -> str:
    """Describes how a task ended, as in ``task ID failed: non-zero exit (1)``."""
    status = task.status
    text = f"task {task.id} {status.state.value}"
    if error := without_task_prefix(status.err):
        text += f": {error}"
    return text[:MAX_DETAIL_CHARS]


def _differing_fields(old: msgspec.Struct, new: msgspec.Struct) -> list[str]:
    """Returns the names, as Docker's API spells them, of the fields in which two structs differ."""
    names = [name for name in old.__struct_fields__ if getattr(old, name) != getattr(new, name)]
    return [docker_name(name) for name in names]


def times(count: int) -> str:
    """Returns ``once``, ``twice`` or ``N times``."""
    return {1: "once", 2: "twice"}.get(count, f"{count} times")

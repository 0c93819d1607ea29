"""Finds the anonymous volumes that go with a task's container, those of them that have a database, and the task
from which a new task may take such volumes over. Pure.
"""

from collections.abc import Sequence

from pyswarm.agent.engine.api import ContainerMount
from pyswarm.common.docker.databases import anonymous_database_paths
from pyswarm.common.docker.image_volumes import clean_path, is_cache
from pyswarm.common.docker.unnamed_data import holder_among
from pyswarm.common.types import Task, TaskState
from pyswarm.common.types.volume import is_anonymous


def anonymous_mounts(task: Task, mounts: Sequence[ContainerMount]) -> list[ContainerMount]:
    """Returns those of a container's mounts whose volumes the engine has made for that container alone. A volume
    that the task mounts by its name is not among them, even if the engine has once chosen that name.
    """
    named = {clean_path(mount.target) for mount in task.spec.container_spec.mounts if mount.source}
    return [mount for mount in mounts if is_anonymous(mount.volume, {}) and clean_path(mount.target) not in named]


def anonymous_databases(task: Task, mounts: Sequence[ContainerMount]) -> list[ContainerMount]:
    """Returns the ``anonymous_mounts`` at the data directory of a known database server. Returns none if a label
    declares the service's anonymous volumes a cache.
    """
    container = task.spec.container_spec
    if is_cache(task.service_labels, container):
        return []
    # Unlike the spec, the container also has the volumes of its image.
    targets = anonymous_database_paths(container, (mount.target for mount in mounts))
    return [mount for mount in anonymous_mounts(task, mounts) if mount.target in targets]


def ended_holder(task: Task, observed: Sequence[tuple[Task, TaskState]]) -> Task | None:
    """Returns the task whose anonymous volumes ``task`` may take over, or None if there is no such task or its
    volumes may be in use. ``observed`` has the node's tasks with their observed states.
    """
    in_slot = [(t, state) for t, state in observed if (t.service_id, t.slot) == (task.service_id, task.slot)]
    holder = holder_among(other for other, _ in in_slot if other.id != task.id)
    if holder is None:
        return None
    for other, state in in_slot:
        # A later task may have taken the volumes over without the managers' knowledge, as when its start hangs.
        is_heir = holder.created_at < other.created_at < task.created_at and state.rank >= TaskState.STARTING.rank
        if (other is holder or is_heir) and not state.ended:
            return None
    return holder

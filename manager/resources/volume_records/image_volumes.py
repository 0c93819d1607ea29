"""Records the volumes that were made for an image's ``VOLUME`` paths once a task has written to them, and gives
them to the later tasks of the same service replica (slot). Outside Compose projects, this is done only for the
anonymous volumes of a known database, and only for as long as the service exists. ``unnamed_volumes.py`` keeps
the other anonymous volumes.

From then on such a volume keeps its replica on its node, as a named volume does. This module makes no record for a
volume that was never written to, so that the volume keeps no task on its node.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from pyswarm.common.docker.databases import anonymous_database_paths
from pyswarm.common.docker.image_volumes import (
    added_volumes,
    clean_path,
    is_made_for,
    keeps_image_volumes,
    with_volumes,
    without_volumes,
)
from pyswarm.common.docker.labels import PROJECT_LABEL, STACK_LABEL
from pyswarm.common.docker.unnamed_data import keeps_unnamed_data
from pyswarm.common.types import Service, Task, Volume
from pyswarm.common.types.volume import ImageMount
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.image_mounts import recorded_volumes, with_image_volumes
from pyswarm.manager.resources.volume_records.mounts import claim_of, named_volumes, volume_id
from pyswarm.manager.resources.volume_records.ownership import as_used_by
from pyswarm.manager.resources.volume_records.predecessors import with_predecessors

#: The most volumes that are recorded for one slot, and the longest path. They bound what a node can make the
#: managers store.
MAX_VOLUMES_OF_SLOT, MAX_PATH_CHARS = 64, 4096


def record_written(tx: Transaction, task: Task, written: Mapping[str, str]) -> list[Task]:
    """Stores records for the volumes that were made for ``VOLUME`` paths of a task's image, and to which the task
    has written. ``written`` is the node's report: volume names by the path in the container. Only the volumes that
    the service keeps are recorded.

    Returns the tasks of the same slot that have to be replaced, because they are placed already but lack the
    slot's recorded volumes.
    """
    view = tx.view
    service = _present_service(view, task)
    kept_paths = _kept_paths(tx, task, service, written)
    new = {
        path: name for path, name in written.items() if path in kept_paths and _may_record(view, task, path, name)
    }
    if not new:
        # A task that was created while the record was being committed has missed the record. That task starts
        # only after the reporting task has ended, and the report of that end comes here.
        if service is not None and added_volumes(task.spec):
            return _pass_on_to_later_tasks(tx, task, service)
        return []
    # Where two tasks of a slot ran side by side, the first one to write counts.
    known = recorded_volumes(view.volumes.values(), task)
    is_misplaced = any(path in known and path not in added_volumes(task.spec) for path in new)
    unrecorded = [(path, name) for path, name in new.items() if path not in known]
    new = dict(unrecorded[: max(MAX_VOLUMES_OF_SLOT - len(known), 0)])
    if not new:
        # The task must not go on writing to a volume that its successor will not get, as happens after a restore.
        wanted = [other for other in view.tasks.by_slot(task.service_id, task.slot_key) if _is_active(other)]
        return wanted if is_misplaced and task.service_id in view.services and wanted == [task] else []
    task = with_volumes(task, {**added_volumes(task.spec), **new})
    tx.update(task)
    for path, name in new.items():
        _record(tx, task, service, path, name)
    if service is None:
        return []
    return _pass_on_to_later_tasks(tx, task, service)


def _kept_paths(tx: Transaction, task: Task, service: Service | None, written: Collection[str]) -> Collection[str]:
    """Returns those of the ``written`` paths in a task's container whose volumes are to outlast the task."""
    labels = service.spec.labels if service is not None else task.service_labels
    if keeps_image_volumes(labels, task.spec.container_spec):
        return written
    if service is None or service.id != task.service_id or not keeps_unnamed_data(service.spec):
        return ()
    return anonymous_database_paths(without_volumes(task.spec).container_spec, written)


def _pass_on_to_later_tasks(tx: Transaction, task: Task, service: Service) -> list[Task]:
    """Gives the volumes that are recorded for the ``VOLUME`` paths of a task's image to the other tasks of the
    same slot that are not older than ``task`` and not placed yet.

    Returns those later tasks that lack the volumes but are placed already, and so have to be replaced.
    """
    view = tx.view
    outdated = []
    for other in list(view.tasks.by_slot(service.id, task.slot_key)):
        # An older task serves until the reporting task runs, and then ends anyway.
        if other.id == task.id or other.created_at < task.created_at or not _is_active(other):
            continue
        changed = with_image_volumes(view.volumes.values(), other)
        if added_volumes(changed.spec).items() <= added_volumes(other.spec).items():
            continue
        if other.is_placed:
            outdated.append(other)
        else:
            tx.update(changed)
    return outdated


def _is_active(task: Task) -> bool:
    """Returns whether the task has neither been told to stop nor ended."""
    return task.is_wanted and not task.status.state.ended


def _present_service(view: View, task: Task) -> Service | None:
    """Returns the task's service or, if that was removed, the service of the same name and stack. None if neither
    exists.
    """
    stack = task.service_labels.get(STACK_LABEL)
    same = (s for s in view.services.values() if s.spec.name == task.service_name)
    return view.services.get(task.service_id) or next(
        (service for service in same if service.spec.labels.get(STACK_LABEL) == stack), None
    )


def _may_record(view: View, task: Task, path: str, name: str) -> bool:
    """Returns whether the volume ``name``, which the task's node reports at ``path``, may be recorded as the
    task's volume for a ``VOLUME`` of its image.

    It may not if it has such a record already. A node must also not pass off a volume that belongs to something
    else.
    """
    record = view.volumes.get(volume_id(task.node_id, name))
    if record is not None and record.spec.image_mount is not None:
        return False
    if added_volumes(task.spec).get(path) == name:
        # The volume was removed while the task waited, and has been made again.
        return record is not None
    if not is_plausible(task, path, name):
        return False
    return not any(other.claims or other.node_id != task.node_id for other in volumes_named(view, name))


def is_plausible(task: Task, path: str, name: str) -> bool:
    """Returns whether a volume that a node reports at ``path`` can have been made for the task."""
    is_valid = path == clean_path(path) and path != "/" and len(path) <= MAX_PATH_CHARS
    return is_valid and is_made_for(task, path, name)


def _record(tx: Transaction, task: Task, service: Service | None, path: str, name: str) -> None:
    """Stores the record that makes ``name`` the volume of the task's slot for ``path``, a ``VOLUME`` of
    its image.
    """
    spec = next(spec for spec in named_volumes(task) if spec.name == name)
    is_by_id = service is not None and PROJECT_LABEL not in service.spec.labels
    mount = ImageMount(task.service_name, task.slot, path, task.service_id if is_by_id else "")
    spec = replace(spec, image_mount=mount)
    stored = tx.view.volumes.get(volume_id(task.node_id, name))
    volume = stored or Volume(id=volume_id(task.node_id, name), node_id=task.node_id)
    claim = replace(claim_of(task), service_id=service.id if service is not None else "")
    uid = volume.uid or volume_id(task.id, name)
    volume = replace(volume, spec=spec, claims=volume.claims or (claim,), uid=uid, has_data=True)
    volume = with_predecessors(tx, as_used_by(tx.view, volume, task, is_first_use=True), task)
    if stored is None:
        tx.create(volume)
    else:
        tx.update(volume)

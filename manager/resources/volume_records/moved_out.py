"""Decides which volumes and host paths have moved out of the swarm, which means that Docker Compose has taken them
back, and deletes their records. Pure.

1. A node's data has moved out once a container of Docker Compose's project has mounted it, and no service mounts
   the volume. ``compose down`` alone changes nothing, as the project may come up again.
2. The swarm then deletes its record. The data is the user's, as before the swarm took it over, so no backup,
   failover or drain touches it, and a later ``compose up`` finds it like any data that was there before the swarm.
3. A volume may have failed over to another node before the leader learned that Docker Compose had mounted the
   data on the former host. The swarm then stops treating the former host's data as outdated, and so never renames
   it. If no task has used the volume since the failover, the record is deleted too, and the data that the failover
   has restored on the other node is marked as outdated instead, so that no task uses it. Otherwise the swarm keeps
   its volume on the other node, which has writes of its own.
4. A volume that DRBD replicates keeps its record, as only the swarm can mount it.
5. The volume of an image's ``VOLUME`` moves out only while a container still mounts it. Without its record, no
   task would find it again, such as the first task of a Compose profile that was not active when the swarm took
   the project over.
"""

from collections.abc import Iterator, Mapping
from datetime import datetime, timedelta
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.types import Service, Volume
from pyswarm.common.types.volume import ForeignUse
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records.claims import release_volume
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.groups import next_task
from pyswarm.manager.resources.volume_records.image_mounts import with_image_volumes
from pyswarm.manager.resources.volume_records.mounts import named_volumes
from pyswarm.manager.resources.volume_records.outdated import (
    as_volume,
    forget_copy,
    forget_given_up,
    given_up_on,
    outdated_copies,
    outdated_on,
    removed_volumes,
    with_own_copy,
)
from pyswarm.manager.resources.volume_records.ownership import FindService
from pyswarm.manager.resources.volume_records.stopped import tasks_using

#: For how long a new record is not released. ``compose up`` records data before it creates the services, and is
#: expected to store its lock on the project within this time.
NEW_RECORD_TIME = timedelta(seconds=10)


class NodeData(NamedTuple):
    """The data that a node has under a volume's name. That is the volume itself, or what the node still has after
    the volume has continued on another node, or was removed while this node did not answer.
    """

    node_id: str
    volume: Volume


def unmounted_data(view: View) -> list[NodeData]:
    """Returns the volume data on all nodes that services have used but no longer mount, and that the swarm would
    therefore hand back to Docker Compose if that mounted it. It includes what a node still has of a volume that
    has continued elsewhere or was removed without it, but no volume that is on DRBD.
    """
    found = [NodeData(volume.node_id, volume) for volume in view.volumes.values() if not volume.is_on_drbd]
    found += [NodeData(copy.node_id, volume) for volume, copy in outdated_copies(view)]
    for removed in removed_volumes(view):
        if removed.given_up_on:
            found.append(NodeData(removed.given_up_on, as_volume(removed)))
    return [data for data in found if can_move_out(view, data.volume)]


def can_move_out(view: View, volume: Volume) -> bool:
    """Returns whether the swarm may hand the volume back to Docker Compose: services have kept data in it, and
    none of them or of their Compose projects' services mounts it now, not even a stopped service.
    """
    if not volume.claims:
        return False
    slots = {1, *(claim.slot for claim in volume.claims)}
    for service in _possible_users(view, volume):
        for slot in slots:
            task = next_task(service, slot)
            if volume.spec.image_mount is not None:
                task = with_image_volumes([volume], task)
            if any(mounted.name == volume.spec.name for mounted in named_volumes(task)):
                return False
    return True


def _possible_users(view: View, volume: Volume) -> Iterator[Service]:
    """Yields the existing services whose names are recorded as users of the volume, and then all services of those
    users' Compose projects. A service may be yielded more than once.
    """
    for claim in volume.claims:
        if (service := view.services.by_name(claim.service_name)) is not None:
            yield service
    owners = Dataset(volume).owners
    for service in view.services.values():
        if owners.has_claim_of(service.spec.labels.get(STACK_LABEL, ""), view.services.get):
            yield service


def is_used_by_compose(volume: Volume, uses: Mapping[str, ForeignUse], find: FindService) -> bool:
    """Returns whether Docker Compose has mounted the volume for the volume's own project. ``uses`` is a node's
    report, by volume name. ``find`` returns a service by its ID.
    """
    projects = compose_projects_of(volume, uses.get(volume.spec.name, ForeignUse()))
    return any(Dataset(volume).owners.has_claim_of(project, find) for project in projects)


def compose_projects_of(record: Volume | None, use: ForeignUse) -> tuple[str, ...]:
    """Returns the projects of Docker Compose that have mounted a volume, and would find it again."""
    if record is not None and record.spec.image_mount is not None and not use.containers:
        return ()  # Docker Compose finds an anonymous volume only through its container
    return use.compose_projects


def record_to_release(view: View, data: NodeData) -> Volume | None:
    """Returns the volume record that has to be deleted when Docker Compose has taken this data back from the
    swarm. None if no record is deleted: because there is none, the volume is on DRBD, or the data is neither on
    the volume's node nor on the node where tasks last used it.
    """
    record = view.volumes.get(data.volume.id)
    if record is None or record.is_on_drbd or data.node_id not in (record.node_id, record.last_used_on):
        return None
    return record


def must_wait(view: View, record: Volume, now: datetime) -> bool:
    """Returns whether the record of a volume that Docker Compose has taken back from the swarm has to stay for
    now.

    It stays while a task still mounts the volume, or while a command may be about to deploy the project, as
    ``compose up --move-in`` does while Docker Compose's containers run.
    """
    if tasks_using(view, record) or abs(now - record.created_at) < NEW_RECORD_TIME:
        return True
    locked = (lock.id for lock in view.project_locks.values() if lock.expires_at > now)
    return any(Dataset(record).owners.has_claim_of(project, view.services.get) for project in locked)


def forget_copies(tx: Transaction, data: NodeData) -> None:
    """Deletes the swarm's notes that the node's data is left over from a volume which has continued on another
    node, or which was removed while this node did not answer. The data itself stays.
    """
    name = data.volume.spec.name
    for volume, copy in outdated_on(tx.view, data.node_id, name):
        forget_copy(tx, volume.uid, copy)
    while (removed := given_up_on(tx.view, data.node_id, name)) is not None:
        forget_given_up(tx, removed)


def release(tx: Transaction, record_id: str, data: NodeData) -> None:
    """Deletes the volume record ``record_id``, because Docker Compose has taken ``data`` back from the swarm. If
    the record is of another node than ``data``, as after a failover, that other node's volume is remembered as an
    outdated copy, which no task may use.
    """
    record = tx.view.volumes.find(record_id)
    if record.node_id != data.node_id:
        tx.update(replace(record, outdated=with_own_copy(tx, record)))
    release_volume(tx, record.node_id, record.spec.name, is_moved_out=True)

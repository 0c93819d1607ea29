"""Finds the copies with unsent data on a node, and the volume to which each belongs. Pure."""

from collections.abc import Iterable, Iterator
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import Volume, VolumeInfo, VolumeSpec
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import is_path, split_ref
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.dataset import Dataset
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import mark_of, uid_of_outdated_path
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.states import is_copy_of, set_aside_of, with_state

#: Stands for the operation of a copy whose mark names none, and after which the node has had another failover.
EARLIER_FAILOVERS = "earlier"


class UnsentCopy(NamedTuple):
    """The data of ``volume`` that a failover has left behind on the former node."""

    #: The volume that has continued.
    volume: Volume
    #: The record of the unsent data, or a stand-in for it that is not stored.
    source: Volume
    mark: SetAside
    #: Several volumes have the name, and nothing shows that ``volume`` is the one that has continued.
    is_guess: bool = False
    #: The copy is an empty directory or file.
    is_empty: bool = False
    #: The mount point of a disk that had some of the copy, and is not mounted now.
    absent_disk: str = ""


def as_reported(copy: UnsentCopy, info: PathInfo | None) -> UnsentCopy | None:
    """Returns the unsent copy of a path with what its node reports in ``info``. Returns None unless the report
    shows that the copy exists. An empty directory shows that only if it is known on which disk the copy was.
    """
    if info is None or info.state is PathState.MISSING:
        return None
    source, is_empty = copy.source, info.state is PathState.EMPTY
    if is_empty and not source.mount_point:
        return None
    return copy._replace(is_empty=is_empty, absent_disk=info.absent_disk(source.mount_point, source.inner_disks))


def listed_unsent(view: View, node_id: str, listed: Iterable[VolumeInfo]) -> list[VolumeInfo]:
    """Returns those of a node's listed volumes that have unsent data, each with its mark."""
    stated = (with_state(view, node_id, info) for info in listed if not is_path(info.name))
    return [info for info in stated if info.set_aside and info.set_aside.reason is SetAsideReason.UNSENT]


def paths_in_place(view: View, node_id: str) -> Iterator[UnsentCopy]:
    """Yields the unsent data that is still at its own path on the node. The swarm only remembers it, and the
    node's user may have deleted it since.

    Its ``source`` is not stored, because a record would let tasks start on the data.
    """
    for volume in view.volumes.values():
        source_id = volume_id(node_id, volume.spec.name) if volume.outdated else ""
        for outdated in volume.outdated:
            if outdated.is_unsent and outdated.node_id == node_id and source_id not in view.volumes:
                source = Volume(
                    id=source_id,
                    node_id=node_id,
                    uid=uid_of_outdated_path(volume, outdated),
                    spec=VolumeSpec(name=volume.spec.name, labels=volume.spec.labels),
                    settings=VolumeSettings(backup_to=volume.settings.backup_to),
                    mount_point=outdated.mount_point,
                    inner_disks=outdated.inner_disks,
                )
                yield UnsentCopy(volume, source, mark_of(volume, outdated))


def renamed_paths(view: View, node_id: str) -> Iterator[UnsentCopy]:
    """Yields the unsent data of paths that the node has moved aside, because the swarm needed its place."""
    for record in paths_on(view, node_id).values():
        mark = set_aside_of(record)
        if mark is not None and mark.reason is SetAsideReason.UNSENT and not Dataset(record).is_missing_on_host:
            yield from _with_volume(view, record, mark)


def listed_copies(view: View, node_id: str, listed: Iterable[VolumeInfo]) -> Iterator[UnsentCopy]:
    """Yields the unsent data among a node's listed volumes."""
    for info in listed_unsent(view, node_id, listed):
        stand_in = Volume(id=volume_id(node_id, info.name), node_id=node_id, spec=VolumeSpec(name=info.name))
        if info.set_aside is not None:
            yield from _with_volume(view, view.volumes.get(stand_in.id) or stand_in, info.set_aside)


def _with_volume(view: View, source: Volume, mark: SetAside) -> Iterator[UnsentCopy]:
    """Yields a set-aside copy together with the volume that has continued, unless there is none or it is a cache.
    If the volume was removed, another volume of its name takes its place.
    """
    named = volumes_named(view, mark.name)
    volumes = [volume for volume in named if is_copy_of(mark, volume)] or named
    volumes = [
        volume for volume in volumes if _last_unsent_name(view, volume, source) == source.spec.name
    ] or volumes
    if not volumes or volumes[0].settings.is_cache:
        return
    if not mark.operation_id and _has_later_failover(view, volumes[0], source):
        mark = replace(mark, operation_id=EARLIER_FAILOVERS)
    yield UnsentCopy(volumes[0], source, mark)._replace(is_guess=len(volumes) > 1)


def _last_unsent_name(view: View, volume: Volume, source: Volume) -> str:
    """Returns the name of the copy that the volume's last failover has left, if that copy is on the node of
    ``source``, and otherwise an empty string. The record has the node's ID if the hostname was shared.
    """
    host, name = split_ref(volume.replication.unsent)
    return name if host in (source.node_id, view.nodes.display_name(source.node_id)) else ""


def _has_later_failover(view: View, volume: Volume, source: Volume) -> bool:
    """Returns whether a later failover of the volume is known to have left another copy beside ``source``."""
    if _last_unsent_name(view, volume, source) not in ("", source.spec.name):
        return True
    # The data of a later failover may still have the volume's own name. A path's copy can also stem from a move.
    later = (outdated for outdated in volume.outdated if outdated.node_id == source.node_id)
    return any(outdated.is_unsent or not is_path(source.spec.name) for outdated in later)

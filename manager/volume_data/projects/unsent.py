"""Finds the data that failovers have left on a node, and says which of it can be brought back together. Pure.

1. Unsent data is what a node had of a volume or a host path when that continued elsewhere from an older copy. The
   node sets a volume aside. A path keeps its name until the swarm needs its place. A cache has no unsent data.
2. The volumes that one task writes return all or not at all, as a database does not start from different moments.
3. Copies return together only if their marks name the same failover. Release 0.6 has named none, and its copies
   are only divided into the latest and the earlier ones.
4. Unsent data returns by being backed up and restored into the volume, and stays on its node. That backup does not
   count as one of the volume that has continued, so no failover chooses it. Returned data is not offered again.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.text import abridged
from pyswarm.common.types import EPOCH, Volume, VolumeInfo, VolumeSpec
from pyswarm.common.types.copies import SetAside, SetAsideReason
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.manager.access.users.visibility import whole_view
from pyswarm.manager.access.users.volumes import path_for_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.marks import restored_uid
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import mark_of, uid_of_outdated_path
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.resources.volume_records.states import has_marks, is_copy_of, set_aside_of, with_state
from pyswarm.manager.volume_data.backups.sets import by_writers
from pyswarm.manager.volume_data.operations.restorability import PathReports, recorded_inside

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


class UnsentSet(NamedTuple):
    """The ``volumes`` that one task writes, with the ``copies`` of them that one failover has left on one node."""

    volumes: list[Volume]
    copies: list[UnsentCopy]

    @property
    def failover_id(self) -> str:
        """The operation that the marks of all the copies name."""
        return self.copies[0].mark.operation_id


def listed_unsent(view: View, node_id: str, listed: Iterable[VolumeInfo]) -> list[VolumeInfo]:
    """Returns those of a node's listed volumes that have unsent data, each with its mark."""
    stated = (with_state(view, node_id, info) for info in listed if not is_path(info.name))
    return [info for info in stated if info.set_aside and info.set_aside.reason is SetAsideReason.UNSENT]


def unsent_sets(view: View, node_id: str, listed: Iterable[VolumeInfo], reports: PathReports) -> list[UnsentSet]:
    """Returns the data that failovers have left on a node, divided by the tasks that write it and by failover.
    ``listed`` are the node's volumes, and ``reports`` has what it says about the swarm's paths.
    """
    copies = list(listed_copies(view, node_id, listed))
    for record in paths_on(view, node_id).values():
        mark = set_aside_of(view, record)
        if mark is not None and mark.reason is SetAsideReason.UNSENT and not record.is_missing:
            copies += _with_volume(view, record, mark)
    for copy in paths_in_place(view, node_id):
        report = reports.get(copy.source.id)
        if report is not None and report.state is PathState.DATA:
            copies.append(copy)
    if not copies:
        return []
    copies.sort(key=lambda copy: copy.source.spec.name)
    found = []
    for volumes in by_writers(view, [volume for volume in view.volumes.values() if not volume.settings.is_cache]):
        found += _by_failover(volumes, [copy for copy in copies if copy.volume in volumes])
    return found


def _by_failover(volumes: list[Volume], copies: Sequence[UnsentCopy]) -> Iterable[UnsentSet]:
    sets: dict[str, UnsentSet] = {}
    named_ids = {copy.mark.operation_id for copy in copies} - {""}
    for copy in copies:
        if copy.volume.replication.synchronous is not None and len(named_ids) == 1 and is_whole(volumes, copies):
            # A host sets a DRBD copy aside without an order, so that mark names no operation.
            copy = copy._replace(mark=replace(copy.mark, operation_id=min(named_ids)))
        sets.setdefault(copy.mark.operation_id, UnsentSet(volumes, [])).copies.append(copy)
    return sets.values()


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
                )
                yield _copy(view, volume, source, mark_of(volume, outdated))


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
    ref = on_host(view.nodes.display_name(source.node_id), source.spec.name)
    volumes = [volume for volume in volumes if volume.replication.unsent == ref] or volumes
    if not volumes or volumes[0].settings.is_cache:
        return
    if not mark.operation_id and _has_later_failover(view, volumes[0], source):
        mark = replace(mark, operation_id=EARLIER_FAILOVERS)
    yield _copy(view, volumes[0], source, mark)._replace(is_guess=len(volumes) > 1)


def _has_later_failover(view: View, volume: Volume, source: Volume) -> bool:
    """Returns whether a later failover of the volume is known to have left another copy beside ``source``."""
    hostname, name = split_ref(volume.replication.unsent)
    if hostname == view.nodes.display_name(source.node_id) and name != source.spec.name:
        return True
    # The data of a later failover may still have the volume's own name. A path's copy can also stem from a move.
    later = (outdated for outdated in volume.outdated if outdated.node_id == source.node_id)
    return any(outdated.is_unsent or not is_path(source.spec.name) for outdated in later)


def _copy(view: View, volume: Volume, source: Volume, mark: SetAside) -> UnsentCopy:
    if not has_marks(view) and source.uid and restored_uid(view, volume) == source.uid:
        mark = replace(mark, is_returned=True)  # Managers of release 0.6 could not store this.
    return UnsentCopy(volume, source, mark)


def spared_paths(view: View, copy: UnsentCopy) -> tuple[str, ...]:
    """Returns the host paths that the swarm tracks as volumes inside a path that a failover has left behind
    (``copy.source``). The advice to delete that path must exclude them, even if ``view`` hides them as another
    stack's.
    """
    inner = recorded_inside(whole_view(view), copy.source.node_id, copy.source.spec.name)
    return tuple(path_for_caller(view, record) for record in inner)


def why_not_returnable(view: View, unsent: UnsentSet) -> str:
    """Returns why the data that a failover has left on a node cannot be brought back into all the volumes that
    one task writes. Returns an empty text if it finds no such reason; the restore makes further checks.
    """
    node_id = unsent.copies[0].source.node_id
    hostname = view.nodes.display_name(node_id)
    for copy in unsent.copies:
        if copy.is_guess:
            return f"several hosts have data in {copy.volume.spec.name}"
    lacking = [volume for volume in unsent.volumes if all(copy.volume != volume for copy in unsent.copies)]
    for volume in lacking:
        if not is_path(volume.spec.name) and any(outdated.node_id == node_id for outdated in volume.outdated):
            return f"{hostname} has not renamed its outdated {volume.spec.name} yet"
    if lacking:
        names = abridged([volume.spec.name for volume in lacking])
        return f"the same task writes to {names}, of which {hostname} has no unsent data from that failover"
    for volume in unsent.volumes:
        name = volume.spec.name
        if is_path(name) and (inner := recorded_inside(whole_view(view), volume.node_id, name)):
            return f"{name} contains {path_for_caller(view, inner[0])}, which is kept by itself"
    return ""


def is_offered(view: View, unsent: UnsentSet) -> bool:
    """Returns whether the copies may be suggested for a restore: they are known to be of one moment, and nothing
    is known to prevent their return.
    """
    is_of_one_moment = unsent.failover_id != EARLIER_FAILOVERS or len(unsent.volumes) == 1
    return is_of_one_moment and is_whole(unsent.volumes, unsent.copies) and not why_not_returnable(view, unsent)


def is_whole(volumes: Iterable[Volume], chosen: Iterable[UnsentCopy]) -> bool:
    """Returns whether ``chosen`` has exactly one copy of each of the volumes."""
    return sorted(copy.volume.id for copy in chosen) == sorted(volume.id for volume in volumes)


def failed_over_at(copies: Iterable[UnsentCopy]) -> datetime | None:
    """Returns when the first of these copies stopped being current, or None if their marks do not say."""
    return min((copy.mark.at for copy in copies if copy.mark.at != EPOCH), default=None)

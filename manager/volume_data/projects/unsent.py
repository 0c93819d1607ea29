"""Finds the data that failovers have left on a node, and says which of it can be brought back together. Pure.

1. Unsent data is what a node had of a volume or a host path when that continued elsewhere from an older copy. The
   node renames a volume to ``NAME-unsent``. A path keeps its name until the swarm needs its place.
2. The volumes that one task writes return all or not at all, as a database does not start from different moments.
3. If a node has copies from several failovers, only those that are known to be the latest are suggested. Copies
   that are known to be from different failovers never return together.
4. Unsent data returns by being backed up and restored into the volume, and stays on its node. That backup does not
   count as one of the volume that has continued, so no failover chooses it.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from pyswarm.common.text import abridged
from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.hosts import PathState
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.names import is_path, on_host, split_ref
from pyswarm.manager.access.users.visibility import whole_view
from pyswarm.manager.access.users.volumes import path_for_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.claims import volumes_named
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.outdated import is_unsent, original_name
from pyswarm.manager.resources.volume_records.paths import paths_on
from pyswarm.manager.volume_data.backups.sets import by_writers
from pyswarm.manager.volume_data.operations.restorability import PathReports, recorded_inside


class UnsentCopy(NamedTuple):
    """The data of ``volume`` that a failover has left behind on the former node (``source``), with the writes that
    never reached the copy which took over.
    """

    #: The volume that has continued.
    volume: Volume
    #: The record of the unsent data, or a stand-in for it that is not stored.
    source: Volume
    #: Whether it is known to be from the volume's latest failover.
    is_latest: bool = False
    #: Several volumes have the name, and nothing shows that ``volume`` is the one that has continued.
    is_guess: bool = False
    #: Whether a later failover is known to have left another copy of the volume on the same node.
    is_earlier: bool = False


class UnsentSet(NamedTuple):
    """The ``volumes`` that one task writes, with the ``copies`` of them that failovers have left on one node."""

    volumes: list[Volume]
    copies: list[UnsentCopy]


def unsent_sets(view: View, node_id: str, listed_names: Iterable[str], reports: PathReports) -> list[UnsentSet]:
    """Returns the data that failovers have left on a node, divided by the tasks that write it. ``listed_names``
    are the volumes that the node lists, and ``reports`` has what it says about the swarm's paths.
    """
    copies = list(_renamed_copies(view, node_id, listed_names))
    for copy in paths_in_place(view, node_id):
        report = reports.get(copy.source.id)
        if report is not None and report.state is PathState.DATA:
            copies.append(copy)
    if not copies:
        return []
    found = []
    for volumes in by_writers(view, [volume for volume in view.volumes.values() if not volume.settings.is_cache]):
        own = [copy for copy in copies if copy.volume in volumes]
        if own:
            found.append(UnsentSet(volumes, sorted(own, key=lambda copy: copy.source.spec.name)))
    return found


def paths_in_place(view: View, node_id: str) -> Iterator[UnsentCopy]:
    """Yields the host paths that a failover has left on the node under their own names, with writes that never
    reached the copy which took over. The swarm only remembers them, and the node's user may have deleted them
    since.

    Their ``source`` is a ``Volume`` object that is not stored, because a stored one would let tasks start on them.
    """
    for volume in view.volumes.values():
        source_id = volume_id(node_id, volume.spec.name) if volume.outdated else ""
        for outdated in volume.outdated:
            if outdated.is_unsent and outdated.node_id == node_id and source_id not in view.volumes:
                source = Volume(
                    id=source_id,
                    node_id=node_id,
                    uid=volume_id(source_id, f"{volume.uid}/{outdated.epoch}"),
                    spec=VolumeSpec(name=volume.spec.name, labels=volume.spec.labels),
                    settings=VolumeSettings(backup_to=volume.settings.backup_to),
                )
                yield UnsentCopy(volume, source, is_latest=True)


def _renamed_copies(view: View, node_id: str, listed_names: Iterable[str]) -> Iterator[UnsentCopy]:
    names = [name for name in listed_names if not is_path(name)]
    names += [path for path, record in paths_on(view, node_id).items() if not record.is_missing]
    for name in names:
        source = view.volumes.get(volume_id(node_id, name))
        if source is None:
            source = Volume(id=volume_id(node_id, name), node_id=node_id, spec=VolumeSpec(name=name))
        if not is_unsent(source):
            continue
        named = volumes_named(view, original_name(name))
        candidates = [_renamed_copy(view, volume, source) for volume in named if not volume.settings.is_cache]
        known = [copy for copy in candidates if copy.is_latest or has_returned(view, copy)]
        if known:
            yield known[0]
        elif candidates:
            yield candidates[0]._replace(is_guess=len(candidates) > 1)


def _renamed_copy(view: View, volume: Volume, source: Volume) -> UnsentCopy:
    """Returns ``source`` as an unsent copy of ``volume``, with what the swarm knows about its age."""
    hostname, name = view.nodes.display_name(source.node_id), source.spec.name
    is_last_renamed = volume.replication.unsent == on_host(hostname, name)
    is_earlier = not is_last_renamed and split_ref(volume.replication.unsent)[0] == hostname
    for outdated in volume.outdated:
        # The data of a later failover still has the volume's own name. A path's copy can also stem from a move.
        if outdated.node_id == source.node_id and (outdated.is_unsent or not is_path(name)):
            is_earlier = True
    return UnsentCopy(volume, source, is_latest=is_last_renamed, is_earlier=is_earlier)


def has_returned(view: View, copy: UnsentCopy) -> bool:
    """Returns whether the data that a failover left behind (``copy.source``) has been brought back: the volume's
    data was last replaced by a backup of it.
    """
    replacement = copy.volume.replacement
    if replacement is None or not copy.source.uid:
        return False
    backups = (backup for backup in view.backups.values() if backup.original_id == replacement.backup_id)
    return any(backup.repository.volume_id == copy.source.uid for backup in backups)


def spared_paths(view: View, copy: UnsentCopy) -> tuple[str, ...]:
    """Returns the host paths that the swarm tracks as volumes inside a path that a failover has left behind
    (``copy.source``). The advice to delete that path must exclude them, even if ``view`` hides them as another
    stack's.
    """
    inner = recorded_inside(whole_view(view), copy.source.node_id, copy.source.spec.name)
    return tuple(path_for_caller(view, record) for record in inner)


def why_not_returnable(view: View, unsent: UnsentSet) -> str:
    """Returns why the data that failovers have left on a node cannot be brought back into all the volumes that one
    task writes, whichever of its copies are chosen. Returns an empty text if it finds no such reason; the restore
    makes further checks.
    """
    node_id = unsent.copies[0].source.node_id
    hostname = view.nodes.display_name(node_id)
    for copy in unsent.copies:
        if copy.is_guess:
            return f"several hosts have data in {copy.volume.spec.name}"
    lacking = [volume for volume in unsent.volumes if not _copies_of(unsent, volume)]
    for volume in lacking:
        if not is_path(volume.spec.name) and any(outdated.node_id == node_id for outdated in volume.outdated):
            return f"{hostname} has not renamed its outdated {volume.spec.name} yet"
    if lacking:
        names = abridged([volume.spec.name for volume in lacking])
        return f"the same task writes to {names}, of which {hostname} has no unsent data"
    for volume in unsent.volumes:
        name = volume.spec.name
        if is_path(name) and (inner := recorded_inside(whole_view(view), volume.node_id, name)):
            return f"{name} contains {path_for_caller(view, inner[0])}, which is kept by itself"
    return ""


def latest_copies(unsent: UnsentSet) -> list[UnsentCopy]:
    """Returns one left-behind copy for each of the volumes that one task writes. If each volume has exactly one
    copy on the node, and these can be from one failover, it returns those. Otherwise it returns the copies that
    are known to be from each volume's latest failover, or an empty list if a volume lacks one.
    """
    if is_whole(unsent, unsent.copies) and not is_mixed(unsent.copies):
        return unsent.copies
    latest = [copy for copy in unsent.copies if copy.is_latest and not copy.is_earlier]
    return latest if is_whole(unsent, latest) else []


def is_mixed(copies: Sequence[UnsentCopy]) -> bool:
    """Returns whether copies of different volumes on one node are known to be from different failovers."""
    has_latest = any(copy.is_latest and not copy.is_earlier for copy in copies)
    return has_latest and any(copy.is_earlier for copy in copies)


def is_whole(unsent: UnsentSet, chosen: Sequence[UnsentCopy]) -> bool:
    """Returns whether ``chosen`` has exactly one left-behind copy for each of the volumes in ``unsent``, which one
    task writes.
    """
    return sorted(copy.volume.id for copy in chosen) == sorted(volume.id for volume in unsent.volumes)


def _copies_of(unsent: UnsentSet, volume: Volume) -> list[UnsentCopy]:
    return [copy for copy in unsent.copies if copy.volume.id == volume.id]

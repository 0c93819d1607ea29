"""Finds the data that failovers have left on a node, and says which of it can be brought back together. Pure.

1. Unsent data is what a node had of a volume or a host path when that continued elsewhere from an older copy. The
   node sets a volume aside. A path keeps its name until the swarm needs its place. A cache has no unsent data.
2. The volumes that one task writes return all or not at all, as a database does not start from different moments.
3. Copies return together only if their marks name the same failover. Release 0.6 has named none, and its copies
   are only divided into the latest and the earlier ones.
4. Unsent data returns by being backed up and restored into the volume, and stays on its node. That backup does not
   count as one of the volume that has continued, so no failover chooses it. Returned data is not offered again.
5. An empty path returns with the other data of its task. Empty paths alone are no unsent data, because that is
   what remains once the user has deleted the files.
6. ``PROJECT@ID`` names the copies that one failover has left of a project. The ID is a digest of the failover and
   of the volumes, so the name means exactly these copies, or nothing once one of them is gone.
"""

import hashlib
from collections.abc import Iterable, Sequence
from datetime import datetime
from itertools import product
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.types import EPOCH, Volume, VolumeInfo
from pyswarm.common.volumes.names import is_path
from pyswarm.manager.access.users.visibility import whole_view
from pyswarm.manager.access.users.volumes import path_for_caller
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import only_project
from pyswarm.manager.resources.volume_records.naming import (
    display_names,
    largest_first,
)
from pyswarm.manager.resources.volume_records.unsent_copies import (
    EARLIER_FAILOVERS,
    UnsentCopy,
    as_reported,
    listed_copies,
    paths_in_place,
    renamed_paths,
)
from pyswarm.manager.volume_data.backups.sets import by_writers
from pyswarm.manager.volume_data.operations.restorability import (
    PathReports,
    recorded_inside,
    why_inner_paths_cannot_stay,
)


class UnsentSet(NamedTuple):
    """The ``volumes`` that one task writes, with the ``copies`` of them that one failover has left on one node."""

    volumes: list[Volume]
    copies: list[UnsentCopy]

    @property
    def failover_id(self) -> str:
        """The operation that the marks of all the copies name."""
        return self.copies[0].mark.operation_id

    @property
    def has_known_failover(self) -> bool:
        """Whether the marks name a real operation, so that other sets with the same ID are of the same moment."""
        return self.failover_id not in ("", EARLIER_FAILOVERS)

    @property
    def is_returned(self) -> bool:
        """Whether all copies that have data were restored already."""
        return all(copy.mark.is_returned or copy.is_empty for copy in self.copies)


class UnsentGroup(NamedTuple):
    """The sets that one command returns: those of one failover and ``project``, or else a single set."""

    sets: list[UnsentSet]
    project: str = ""

    @property
    def copies(self) -> list[UnsentCopy]:
        """The copies of all the sets."""
        return [copy for unsent in self.sets for copy in unsent.copies]

    @property
    def short_name(self) -> str:
        """The group's name in the form ``PROJECT@ID``. Empty without a project."""
        parts = [self.sets[0].failover_id, *sorted(copy.volume.spec.name for copy in self.copies)]
        digest = hashlib.sha256("\0".join(parts).encode()).hexdigest()[:8]
        return f"{self.project}@{digest}" if self.project else ""


def _grouped(view: View, sets: Iterable[UnsentSet], *, only_offered: bool) -> list[UnsentGroup]:
    """Groups a node's sets by project and failover. A set stays alone if one of the two is not known. With
    ``only_offered``, so does a set that is not offered.
    """
    alone = []
    shared: dict[tuple[str, str], UnsentGroup] = {}
    for unsent in sets:
        can_share = unsent.has_known_failover and (not only_offered or is_offered(view, unsent))
        if can_share and (project := only_project(view, unsent.volumes)):
            shared.setdefault((project, unsent.failover_id), UnsentGroup([], project)).sets.append(unsent)
        else:
            alone.append(UnsentGroup([unsent]))
    return [*alone, *shared.values()]


def waiting_groups(view: View, sets: Iterable[UnsentSet]) -> list[UnsentGroup]:
    """Returns the groups of those sets that were not restored yet."""
    return _grouped(view, (unsent for unsent in sets if not unsent.is_returned), only_offered=True)


def named_group(view: View, sets: Sequence[UnsentSet], short_name: str) -> UnsentGroup | None:
    """Returns the group that ``PROJECT@ID`` names, or None. Since the status printed the name, the group may have
    been restored, or something may have come to prevent its return.
    """
    waiting = [unsent for unsent in sets if not unsent.is_returned]
    for candidates, only_offered in product((waiting, sets), (True, False)):
        for group in _grouped(view, candidates, only_offered=only_offered):
            if group.project and group.short_name == short_name:
                return group
    return None


def by_size(view: View, copies: Sequence[UnsentCopy]) -> list[UnsentCopy]:
    """Returns the copies in the order of their volumes' sizes, the largest first."""
    volume_ids = [volume.id for volume in largest_first(view, (copy.volume for copy in copies))]
    return sorted(copies, key=lambda copy: volume_ids.index(copy.volume.id))


def unsent_sets(view: View, node_id: str, listed: Iterable[VolumeInfo], reports: PathReports) -> list[UnsentSet]:
    """Returns the data that failovers have left on a node, divided by the tasks that write it and by failover.
    ``listed`` are the node's volumes, and ``reports`` has what it says about the swarm's paths.
    """
    copies = list(listed_copies(view, node_id, listed))
    # A renamed path has a record, so it is known to exist even without a report.
    copies += (as_reported(copy, reports.get(copy.source.id)) or copy for copy in renamed_paths(view, node_id))
    for copy in paths_in_place(view, node_id):
        if (reported := as_reported(copy, reports.get(copy.source.id))) is not None:
            copies.append(reported)
    if not copies:
        return []
    copies.sort(key=lambda copy: copy.source.spec.name)
    found: list[UnsentSet] = []
    for volumes in by_writers(view, [volume for volume in view.volumes.values() if not volume.settings.is_cache]):
        found += _by_failover(volumes, [copy for copy in copies if copy.volume in volumes])
    return [unsent for unsent in found if not all(copy.is_empty for copy in unsent.copies)]


def _by_failover(volumes: list[Volume], copies: Sequence[UnsentCopy]) -> Iterable[UnsentSet]:
    sets: dict[str, UnsentSet] = {}
    named_ids = {copy.mark.operation_id for copy in copies} - {""}
    for copy in copies:
        if copy.volume.replication.synchronous is not None and len(named_ids) == 1 and is_whole(volumes, copies):
            # A host sets a DRBD copy aside without an order, so that mark names no operation.
            copy = copy._replace(mark=replace(copy.mark, operation_id=min(named_ids)))
        sets.setdefault(copy.mark.operation_id, UnsentSet(volumes, [])).copies.append(copy)
    return sets.values()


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
        if copy.absent_disk:
            return f"{copy.source.spec.name} on {hostname} lacks the file system at {copy.absent_disk}"
    lacking = [volume for volume in unsent.volumes if all(copy.volume != volume for copy in unsent.copies)]
    for volume in lacking:
        if not is_path(volume.spec.name) and any(outdated.node_id == node_id for outdated in volume.outdated):
            return f"{hostname} has not renamed its outdated {volume.spec.name} yet"
    if lacking:
        names = ", ".join(display_names(view, lacking))
        return f"the same task writes to {names}, of which {hostname} has no unsent data from that failover"
    for volume in unsent.volumes:
        if refusal := why_inner_paths_cannot_stay(whole_view(view), volume, view.nodes.get(volume.node_id)):
            return refusal.cause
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

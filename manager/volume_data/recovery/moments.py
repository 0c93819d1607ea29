"""Chooses the copies (backups or standbys) from which the volumes that one task writes continue together after
their host is lost. Pure.

A database does not start from a data directory and a log of different moments. The rules for such volumes:

- If their newest copies show one moment, the volumes continue from those copies.
- Otherwise they continue from backups that were made together, or from standbys that were copied together. The
  choice that covers the most volumes wins, and then the newest. A volume that is not covered continues from its
  newest copy.
- That choice must not discard a newer standby, unless the user asks for it with ``--consistent``. No such choice
  is made if one of the volumes is known to be outdated by a copy on another node, such as a promoted standby.
"""

from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence, Set
from datetime import datetime
from functools import cached_property
from typing import NamedTuple

from pyswarm.common.types import Volume
from pyswarm.manager.consensus.state import View
from pyswarm.manager.resources.volume_records.dataset import RecoveryCopy
from pyswarm.manager.resources.volume_records.writers import joined, writers_of
from pyswarm.manager.volume_data.backups import sets

#: By the volumes' IDs.
Copies = dict[str, RecoveryCopy]


class CopyChoice(NamedTuple):
    """The copies from which lost volumes that one task writes are to continue, by volume ID.

    A volume that is not in ``copies`` continues from its newest copy. ``consistent`` has the copies of one moment
    that were passed over for a newer standby.
    """

    copies: Copies
    consistent: Copies


def is_one_moment(copies: Collection[RecoveryCopy]) -> bool:
    """Returns whether copies of different volumes show the same moment: they are backups that were made together,
    or standbys with the same time. It is also true of a single copy.
    """
    if backups := [copy.backup for copy in copies if copy.backup is not None]:
        return len(copies) == 1 or (len(backups) == len(copies) and sets.is_one_set(backups))
    return len({copy.at for copy in copies}) <= 1


class CopyChooser:
    """Chooses the copy from which each lost volume continues, so that volumes that one task writes continue from
    the same moment where possible.

    ``readable`` returns the good copies of a volume that can be read, newest first. With ``is_consistent``, copies
    of one moment are preferred even to newer standbys.
    """

    def __init__(
        self, view: View, readable: Callable[[Volume], list[RecoveryCopy]], *, is_consistent: bool
    ) -> None:
        self._view = view
        self._readable = readable
        self._is_consistent = is_consistent
        self._choices: dict[str, CopyChoice] = {}

    def forget(self) -> None:
        """Forgets which backups or standbys were chosen for volumes. Call it when the set of readable copies has
        changed.
        """
        self._choices = {}

    def copies(self, volume: Volume) -> list[RecoveryCopy]:
        """Returns the backup or standby from which the lost volume would continue, followed by its older readable
        copies.
        """
        copies, chosen = self._readable(volume), self._choice(volume).copies.get(volume.id)
        return copies if chosen is None else copies[copies.index(chosen) :]

    def consistent_copy(self, volume: Volume) -> RecoveryCopy | None:
        """Returns the copy from which the volume would continue if the user asked for copies of one moment
        (``--consistent``) in place of a newer standby. Returns None if that option would change nothing for the
        volumes that its task writes, or if this volume has no copy of that moment.
        """
        return self._choice(volume).consistent.get(volume.id)

    def is_mixed(self, volume: Volume, used: Mapping[str, RecoveryCopy], present_ids: Set[str]) -> bool:
        """Returns whether a lost volume and the lost volumes that a task writes together with it would continue
        from different moments.

        ``used`` has the copies that a plan takes in place of the chosen copies, by volume ID. ``present_ids``
        are the IDs of the nodes that are not lost.
        """
        # After a partial recovery, the volumes of one task can be on several lost nodes.
        intact_ids = present_ids - {volume.node_id}
        lost = [other for other in self._written_together[volume.id] if other.node_id not in intact_ids]
        found = {other.id: used.get(other.id) or next(iter(self.copies(other)), None) for other in lost}
        # A promoted standby may have been written to since any backup.
        promoted = {other.id for other in lost if other.replication.newer_node_id}
        if promoted and any(copy and copy.backup for key, copy in found.items() if key not in promoted):
            return True
        return found[volume.id] is not None and not is_one_moment(list(filter(None, found.values())))

    @cached_property
    def _written_together(self) -> dict[str, list[Volume]]:
        def writers(volume: Volume) -> Iterator[Hashable]:
            return iter(()) if volume.settings.is_cache else writers_of(self._view, volume)

        return {volume.id: part for part in joined(self._view.volumes.values(), writers) for volume in part}

    def _choice(self, volume: Volume) -> CopyChoice:
        if volume.id not in self._choices:
            together = self._written_together[volume.id]
            self._choices |= dict.fromkeys((member.id for member in together), self._choose(together))
        return self._choices[volume.id]

    def _choose(self, together: Sequence[Volume]) -> CopyChoice:
        # A promoted standby may have been written to, and nothing else is accepted then.
        if len(together) == 1 or any(volume.replication.newer_node_id for volume in together):
            return CopyChoice({}, {})
        copies = {volume.id: found for volume in together if (found := self._readable(volume))}
        if is_one_moment([found[0] for found in copies.values()]):
            return CopyChoice({}, {})
        members = [
            volume
            for volume in together
            if volume.id in copies and self._joins_backup_sets(volume, copies[volume.id])
        ]
        moments = [*_standby_moments(copies), *_backup_sets(members, copies)]
        best = max(moments, key=_rank, default={})
        newer = (copy for key, chosen in best.items() for copy in copies[key] if copy.at > chosen.at)
        discards_standby = any(copy.backup is None for copy in newer)
        return CopyChoice({}, best) if discards_standby and not self._is_consistent else CopyChoice(best, {})

    def _joins_backup_sets(self, volume: Volume, copies: Sequence[RecoveryCopy]) -> bool:
        """Returns whether the volume's schedule still lets it be backed up at one moment with other volumes. If it
        does not, its last such backup is ignored, so that the other volumes are not taken back to that old moment.
        """
        return sets.can_join(self._view, volume, [copy.backup for copy in copies if copy.backup is not None])


def _rank(moment: Copies) -> tuple[int, list[datetime]]:
    return len(moment), sorted(copy.at for copy in moment.values())


def _standby_moments(copies: Mapping[str, Sequence[RecoveryCopy]]) -> list[Copies]:
    """Returns the sets of two or more standbys that were copied at the same time and are on the same node.
    Standbys can be promoted together only on one node.
    """
    moments: dict[tuple[datetime, str], Copies] = {}
    for volume_id, found in copies.items():
        for copy in found:
            if copy.backup is None:
                moments.setdefault((copy.at, copy.node_id), {})[volume_id] = copy
    return [moment for moment in moments.values() if len(moment) > 1]


def _backup_sets(members: Sequence[Volume], copies: Mapping[str, Sequence[RecoveryCopy]]) -> Iterator[Copies]:
    """Yields each backup set that has readable backups of two or more of the ``members``, as copies by volume
    ID.
    """
    backups = [(volume.id, copy, copy.backup) for volume in members for copy in copies[volume.id] if copy.backup]
    # Of two copies of one backup, the first counts.
    by_key = {sets.key_of(backup): (volume_id, copy) for volume_id, copy, backup in reversed(backups)}
    for keys in {frozenset(backup.backup_set.items()) for _, _, backup in backups}:
        if len(moment := dict(by_key[key] for key in keys if key in by_key)) > 1:
            yield moment

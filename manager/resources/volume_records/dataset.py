"""Derives what the swarm knows about the data of one identity: whose it is, where it is, in what condition, and
which other copies it has. Pure.

1. Decisions ask a ``Dataset``. Only the code that stores ``has_data``, ``is_missing``, ``removed_node``,
   ``restore`` and ``provenance`` reads these fields of a record.
2. Several facts can hold at once, as when a volume is missing and its host is then lost. ``condition`` names the
   first ``DataCondition`` that holds. Each property tells one fact, whatever else holds.
3. A property needs only the record. So the scheduler can ask without a view, and a transaction can ask about a
   record that is not stored yet. A method also needs other objects of the store.
"""

import enum
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import NamedTuple

from pyswarm.common.types import Volume
from pyswarm.common.types.backup import Backup
from pyswarm.common.types.sync_status import Condition
from pyswarm.common.types.volume import RemovedNode, RestoreState
from pyswarm.manager.consensus.state.view import View
from pyswarm.manager.resources.volume_records.ownership import DataOwners

#: The value of ``RecoveryCopy.at`` for a synchronous standby that has every write. It sorts as newer than any
#: other copy.
CURRENT = datetime.max.replace(tzinfo=UTC)


class RecoveryCopy(NamedTuple):
    """A copy from which a volume can be recovered: a backup or, if ``backup`` is None, the volume's standby.

    The copy has everything that was written before ``at``. ``node_id`` is the node that holds it, and is empty for
    a backup in S3.
    """

    at: datetime
    node_id: str
    backup: Backup | None = None


class DataCondition(enum.Enum):
    """The condition of the current copy of some data."""

    #: Its node was removed, or does not report.
    HOST_GONE = enum.auto()
    #: Its node no longer has it.
    MISSING = enum.auto()
    #: The restore that fills it is running or has failed.
    RESTORING = enum.auto()
    #: Its node is not known to have created it yet.
    NOT_MADE = enum.auto()
    INTACT = enum.auto()


class Dataset:
    """The data of one volume or host path, which keeps its ``uid`` from node to node. The object is read-only, and
    is derived from the record of the current copy. It computes only what is asked, so it is cheap to make.
    """

    __slots__ = ("_record",)

    def __init__(self, record: Volume) -> None:
        self._record = record

    @property
    def owners(self) -> DataOwners:
        """The stacks and Compose projects to which the data belongs."""
        return DataOwners(self._record)

    @property
    def node_id(self) -> str:
        """The ID of the node of the current copy."""
        return self._record.node_id

    @property
    def removed_host(self) -> RemovedNode | None:
        """What is remembered of the current copy's node if that node was removed, and otherwise None."""
        return self._record.removed_node

    def condition(self, view: View) -> DataCondition:
        """Returns the condition of the current copy."""
        if is_gone(view, self.node_id):
            return DataCondition.HOST_GONE
        if self.is_missing_on_host:
            return DataCondition.MISSING
        if self.is_partial:
            return DataCondition.RESTORING
        return DataCondition.INTACT if self.was_made else DataCondition.NOT_MADE

    def is_lost(self, view: View) -> bool:
        """Returns whether the current copy cannot be reached, because its node does not report, was removed, or no
        longer has the copy.
        """
        return self.is_missing_on_host or is_gone(view, self.node_id)

    @property
    def was_made(self) -> bool:
        """Whether the current copy is known to have been created on its node. It may have been lost since."""
        return self._record.has_data

    @property
    def is_missing_on_host(self) -> bool:
        """Whether the node no longer had the current copy when it last reported."""
        return self._record.is_missing

    @property
    def is_partial(self) -> bool:
        """Whether the restore that fills the current copy is running or has failed."""
        return self._record.restore.is_incomplete

    @property
    def lacks_files(self) -> bool:
        """Whether the current copy is missing on its node, or is only partly restored."""
        return self.is_missing_on_host or self.is_partial

    @property
    def is_from_restore(self) -> bool:
        """Whether a restore has created the record, whatever has become of that restore."""
        return self._record.restore is not RestoreState.NONE

    @property
    def is_being_restored(self) -> bool:
        """Whether the restore that fills the current copy is recorded as running."""
        return self._record.restore is RestoreState.RUNNING

    @property
    def has_failed_restore(self) -> bool:
        """Whether the restore that was to fill the current copy has failed or was cancelled."""
        return self._record.restore is RestoreState.FAILED

    @property
    def is_restored(self) -> bool:
        """Whether a restore has created the record, and is complete."""
        return self._record.restore is RestoreState.COMPLETE

    @property
    def is_irreplaceable(self) -> bool:
        """Whether the volume may have data that a new volume with its options would lack."""
        volume = self._record
        # A record has no uid until its node has reported whether the volume exists, and a removed node never will.
        is_unknown = not volume.uid or volume.removed_node is not None
        may_have_data = volume.has_data or is_unknown or self.is_from_restore
        return may_have_data and not volume.settings.is_cache and not volume.spec.options.get("device")

    def copies(self, view: View, backups: Iterable[Backup] | None = None) -> list[RecoveryCopy]:
        """Returns the volume's usable backups and its standby, newest first, whether or not their nodes are up.

        Copies of data that has since been replaced, as by a restore, are left out. A caller that asks about many
        volumes passes each volume's ``backups``, which saves a search through all backups.
        """
        if backups is None:
            backups = view.backups.values()
        volume, found = self._record, []
        for backup in backups:
            if backup.repository.volume_id != volume.uid or not backup.is_good:
                continue
            if not volume.is_superseded(backup.fresh_at, backup.original_id):
                node_id = "" if backup.repository.store else backup.repository.node_id
                found.append(RecoveryCopy(backup.fresh_at, node_id, backup))
        state = volume.replication
        if state.standby_node_id and state.copied_at is not None and not volume.is_superseded(state.copied_at):
            found.insert(0, RecoveryCopy(state.copied_at, state.standby_node_id))
        if (standby := _synchronous_copy(volume)) is not None:
            found.insert(0, standby)
        return sorted(found, key=lambda copy: copy.at, reverse=True)


def only_project(view: View, volumes: Iterable[Volume]) -> str:
    """Returns the one project to which all services belong that keep data in the volumes, or an empty text if
    there is no such project.
    """
    stacks = {stack for volume in volumes for stack in Dataset(volume).owners.present_stacks(view)}
    return stacks.pop() if len(stacks) == 1 else ""


def is_gone(view: View, node_id: str) -> bool:
    """Returns whether the node was removed, or its agent does not report."""
    node = view.nodes.get(node_id)
    return node is None or node.status.is_away


def has_current_standby(volume: Volume) -> bool:
    """Returns whether the volume has a synchronous standby with every write, as far as the leader has heard."""
    state, status = volume.replication.synchronous, volume.replication.sync_status
    has_restarted = status is not None and status.condition is Condition.STANDBY_RESTARTED
    return state is not None and state.is_current and not has_restarted


def _synchronous_copy(volume: Volume) -> RecoveryCopy | None:
    """Returns the volume's synchronous standby as a copy to recover from. None if there is no such standby, or if
    it is not known until when it has all writes.
    """
    state, status = volume.replication.synchronous, volume.replication.sync_status
    if state is None or not state.roles.standby_id:
        return None
    if has_current_standby(volume):
        return RecoveryCopy(CURRENT, state.roles.standby_id)
    at = status.since if state.is_current and status is not None else state.outdated_at
    return RecoveryCopy(at, state.roles.standby_id) if at is not None else None

"""The operation that backs up a volume, or several volumes at one moment (a *set*). Pure.

1. It waits for a deployment's backup of its volumes, and chooses a restic repository for each volume.
2. Only for the backups of a Compose project, the node captures the volumes (takes a local snapshot or temporary
   copy of each) in a step of its own, so that a deployment need not wait for the rest.
3. The node writes the data to the repositories, and the managers store a ``Backup`` object for each new backup.
4. If there is a new backup and no volume has failed, the operation waits until ``catalog.py`` has written a file
   with that object to the backup store, or has failed to. Of a set, only the store of the first new backup is
   waited for.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime
from typing import NamedTuple

from msgspec.structs import replace

from pyswarm.common.causes import ErrorCause, Stage
from pyswarm.common.docker.labels import STACK_LABEL, STACKS_LABEL
from pyswarm.common.docker.recorded_paths import FILE_LABEL
from pyswarm.common.errors import FailedPrecondition, PyswarmError, causes_of
from pyswarm.common.ids import new_id
from pyswarm.common.text import abridged, one_line
from pyswarm.common.types import Volume
from pyswarm.common.types.backup import (
    Backup,
    BackupOrder,
    BackupResult,
    BackupSetOrder,
    BackupSetResult,
    BackupSpec,
    Snapshot,
    Survey,
)
from pyswarm.common.types.backup_store import Repository, RepositoryAccess, RepositoryGrant
from pyswarm.common.types.large_data import LargeBackups, PendingLargeData
from pyswarm.common.types.operation import Operation, OperationSpec
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import Transaction, View
from pyswarm.manager.resources.volume_records import mismatches
from pyswarm.manager.resources.volume_records.mounts import volume_id
from pyswarm.manager.resources.volume_records.ownership import NO_STACK, stacks_in, stacks_label
from pyswarm.manager.resources.volume_records.stranded import hostname_of
from pyswarm.manager.volume_data.backups import defaults, large, rates, records, sets
from pyswarm.manager.volume_data.backups.making import unrecorded
from pyswarm.manager.volume_data.backupstores import choose_repository, grant
from pyswarm.manager.volume_data.operations import steps
from pyswarm.manager.volume_data.operations.steps import Order, Run, WaitForChange
from pyswarm.proto import jobs as actions

MAX_BACKUPS_PER_VOLUME = 1000
#: The time allowed for unpausing containers, which counts toward the pause limit of a default backup.
_UNPAUSE_S = 0.25
_MAX_ERROR_CHARS = 400
_MAX_NAMED = 3
#: The labels of a volume that its backups have too.
_KEPT_LABELS = (STACK_LABEL, STACKS_LABEL, FILE_LABEL)
_KEY_REMINDER = (
    "without this swarm, only its recovery key opens the backup: keep the output of 'pyswarm backup key' elsewhere"
)


class _Data(records.RepositoryUser, frozen=True, kw_only=True):
    """What a backup operation stores about one volume between its steps. If several volumes are backed up
    together, the first volume's ``_Data`` also holds those of the ``others``, and the fields that concern them
    all.
    """

    node_id: str
    spec: BackupSpec
    store_name: str
    max_pause_s: float
    is_scheduled: bool
    #: The volume's survey. It is set only if the limits of the default schedule apply.
    survey: Survey | None = None
    others: tuple["_Data", ...] = ()
    #: Only for the members of a set: the volume's survey, and the ID of the backup that has its fingerprint.
    member_survey: Survey | None = None
    unchanged_id: str = ""
    #: By name, why volumes have dropped out of the set.
    errors: dict[str, str] = {}
    #: By name, what each of the ``errors`` says.
    noted_causes: dict[str, tuple[ErrorCause, ...]] = {}
    #: The ID that the backup will get. It is set only for the backups of a project, whose client is told the IDs
    #: before the backups are stored.
    backup_id: str = ""
    #: The size of the data; 0 if it was not measured, as for a manual backup of a single volume.
    size_bytes: int = 0
    #: The most data of which the node makes a temporary copy. It is 0, no limit, if a user has asked for backups.
    max_size_bytes: int = 0

    @property
    def members(self) -> list["_Data"]:
        return [replace(self, others=(), errors={}, noted_causes={}), *self.others]

    @property
    def volume_id(self) -> str:
        return volume_id(self.node_id, self.spec.name)


class _Sizes(records.RepositoryUser, frozen=True, kw_only=True):
    """The fields of a backup operation's stored state that tell how much is backed up and to which repository, for
    decoding only these.
    """

    size_bytes: int = 0
    others: tuple["_Sizes", ...] = ()


class RunningBackup(NamedTuple):
    """A volume that an unfinished operation backs up. ``repository`` names neither an S3 store nor a node until
    the operation has chosen where the backup goes.
    """

    operation_id: str
    volume: Volume
    repository: Repository
    #: The size of the data; 0 if it is not known.
    size_bytes: int


def running_backups(view: View) -> Iterator[RunningBackup]:
    """Yields each volume that an unfinished operation backs up."""
    for op in steps.unfinished(view):
        if op.spec.kind != records.BACKUP:
            continue
        data = steps.data_of(op, _Sizes)
        by_uid = {member.repository.volume_id: member for member in (data, *data.others)}
        for volume in filter(None, map(view.volumes.get, op.spec.volumes)):
            member = by_uid.get(volume.uid, _Sizes())
            yield RunningBackup(op.id, volume, member.repository, member.size_bytes)


def begin(
    tx: Transaction,
    volume: Volume,
    *,
    max_pause_s: float,
    store_name: str = "",
    is_scheduled: bool = False,
    survey: Survey | None = None,
    size_bytes: int = 0,
) -> Operation:
    """Starts the operation that backs up one volume.

    Problems such as an unknown backup store do not raise here but fail the operation, so that the failures of a
    schedule are visible. A backup by the swarm's default schedule passes a ``survey``, the node's measurement of
    the volume's size and fingerprint. Other schedules pass the data's ``size_bytes``.
    """
    data = replace(_data_for(tx, volume, max_pause_s), is_scheduled=is_scheduled, size_bytes=size_bytes)
    if survey is not None:
        data = replace(
            data, survey=survey, size_bytes=survey.size_bytes, max_size_bytes=large.threshold_bytes(tx.view)
        )
    return _begin(tx, [volume], replace(data, store_name=store_name or data.store_name))


def begin_set(tx: Transaction, members: Sequence[sets.SetMember], max_pause_s: float) -> Operation:
    """Starts the operation that makes the scheduled backups of several volumes of one node at one moment. A volume
    that fails drops out of the set, and the operation goes on with the other volumes.
    """
    first, *others = (
        replace(_data_for_member(tx, member, max_pause_s), survey=member.survey if member.is_default else None)
        for member in members
    )
    return _begin(tx, [member.volume for member in members], replace(first, others=tuple(others)))


def begin_for_project(
    tx: Transaction, members: Sequence[sets.SetMember], max_pause_s: float, store_name: str, about: OperationSpec
) -> Operation:
    """Starts the operation that backs up a Compose project's volumes on one node. The node first captures them
    (takes a local snapshot or temporary copy of each), all or none.

    Once they are captured, the operation's result has the IDs of the backups. ``about`` has the operation's
    labels, and says whether a deployment follows.
    """
    first, *others = (
        replace(
            _data_for_member(tx, member, max_pause_s),
            store_name=store_name or member.volume.settings.backup_to,
            is_scheduled=False,
            backup_id=new_id(),
        )
        for member in members
    )
    data = replace(first, others=tuple(others))
    spec = replace(
        _spec_of([member.volume for member in members], data),
        labels=about.labels,
        is_for_deployment=about.is_for_deployment,
        # The backup before a deployment must not make the commands fail that follow the deployment at once.
        is_preemptible=about.is_for_deployment,
    )
    return steps.begin(tx, spec, data, Stage.CHOOSING_STORE, beside_kind=records.COMPARE)


def _data_for_member(tx: Transaction, member: sets.SetMember, max_pause_s: float) -> _Data:
    return replace(
        _data_for(tx, member.volume, max_pause_s),
        member_survey=member.survey,
        unchanged_id=member.unchanged.id if member.unchanged is not None else "",
        size_bytes=member.survey.size_bytes,
        max_size_bytes=large.threshold_bytes(tx.view) if member.is_default else 0,
    )


def _data_for(tx: Transaction, volume: Volume, max_pause_s: float) -> _Data:
    if not volume.uid:
        tx.update(volume := replace(volume, uid=new_id()))
    spec = BackupSpec(
        name=volume.spec.name,
        hostname=hostname_of(tx.view, volume),
        labels={key: text for key, text in volume.spec.labels.items() if key in _KEPT_LABELS},
        settings=volume.settings,
        image_mount=volume.spec.image_mount,
    )
    return _Data(
        repository=Repository(volume_id=volume.uid),
        node_id=volume.node_id,
        spec=spec,
        store_name=volume.settings.backup_to,
        max_pause_s=max_pause_s,
        is_scheduled=True,
    )


def _begin(tx: Transaction, volumes: Sequence[Volume], data: _Data) -> Operation:
    # Nobody asks for a default backup, or for the one that a volume without a schedule gets after a move.
    is_unasked = data.is_scheduled and not all(map(defaults.has_own_interval, volumes))
    spec = replace(_spec_of(volumes, data), is_preemptible=is_unasked)
    return steps.begin(tx, spec, data, Stage.CHOOSING_STORE, beside_kind=records.COMPARE)


def _spec_of(volumes: Sequence[Volume], data: _Data) -> OperationSpec:
    members = data.members
    return OperationSpec(
        kind=records.BACKUP,
        name=on_host(data.spec.hostname, abridged([member.spec.name for member in members], _MAX_NAMED)),
        labels=_labels_of_set([member.spec.labels for member in members]),
        volumes=tuple(volume.id for volume in volumes),
        is_large=any(volume.pending_large is not None for volume in volumes),
    )


def _labels_of_set(members: Sequence[dict[str, str]]) -> dict[str, str]:
    """Returns the labels of the operation that backs up volumes with these labels. They name the stacks of all
    members, so that a user who is limited to one stack does not learn of the volumes of another."""
    if all(labels == members[0] for labels in members):
        return members[0]
    return stacks_label(stack for labels in members for stack in stacks_in(labels) or {NO_STACK})


def next_step(view: View, op: Operation) -> Run | WaitForChange:
    """Returns the next step of a backup operation: it chooses the repositories, has the volumes' node write to
    them, and then waits for the backup store.
    """
    data = steps.data_of(op, _Data)
    if op.stage is Stage.CHOOSING_STORE:
        wait = _wait_for_deployment(view, op) or records.wait_for_pruning(view, op)
        return wait or Run((), lambda tx, _results: _with_repositories(tx.view, op, data))
    if op.is_committed:
        return WaitForChange("the backup store")  # the catalog ends the operation

    def access(member: _Data) -> RepositoryGrant:
        return grant(view, member.repository, data.node_id, RepositoryAccess.APPEND, op.id)

    is_default = op.spec.is_for_deployment or any(member.survey is not None for member in data.members)
    max_pause_s = max(data.max_pause_s - _UNPAUSE_S, 0) if is_default else data.max_pause_s
    stored = list(filter(None, (view.volumes.get(member.volume_id) for member in data.members)))
    inner_disks = {volume.spec.name: volume.inner_disks for volume in stored if volume.inner_disks}
    mount_points = {volume.spec.name: volume.mount_point for volume in stored if volume.mount_point}
    if data.member_survey is None:
        order = BackupOrder(
            volume=data.spec.name,
            grant=access(data),
            max_pause_s=max_pause_s,
            mount_point=mount_points.get(data.spec.name, ""),
            inner_disks=inner_disks.get(data.spec.name, ()),
            max_size_bytes=data.max_size_bytes,
            is_large_data=large.is_large(view, data.size_bytes),
        )
        job = Order.of(data.node_id, actions.CREATE_BACKUP, order)
        return Run([job], lambda tx, results: _record_result(tx, op, data, results[0]))
    unchanged = ((member.spec.name, view.backups.get(member.unchanged_id)) for member in data.members)
    together = BackupSetOrder(
        grants={member.spec.name: access(member) for member in data.members},
        max_pause_s=max_pause_s,
        fingerprints={name: backup.fingerprint for name, backup in unchanged if backup and backup.is_good},
        is_captured=bool(op.result),
        mount_points=mount_points,
        inner_disks=inner_disks,
        max_sizes_bytes={member.spec.name: member.max_size_bytes for member in data.members},
    )
    if op.stage is Stage.CAPTURING:
        return Run(
            [Order.of(data.node_id, actions.CAPTURE_VOLUMES, together)],
            lambda tx, results: _after_capture(tx, op, data, steps.result_of(actions.CAPTURE_VOLUMES, results[0])),
        )
    return Run(
        [Order.of(data.node_id, actions.CREATE_BACKUP_SET, together)],
        lambda tx, results: _record_set_result(
            tx, op, data, steps.result_of(actions.CREATE_BACKUP_SET, results[0])
        ),
    )


def cleanup(_view: View, _op: Operation) -> Sequence[Order]:
    """Returns no cleanup jobs for a failed backup: the backup job cleans up its own node, and the next pruning
    cleans up the restic repository.
    """
    return ()


def _wait_for_deployment(view: View, op: Operation) -> WaitForChange | None:
    """Returns a wait while the backup before a deployment, which a rollback needs, uses one of the operation's
    volumes.
    """
    others = (other for volume_id in op.spec.volumes for other in steps.preemptible_on(view, volume_id))
    if not op.spec.is_for_deployment and any(other.spec.is_for_deployment for other in others):
        return WaitForChange("the backup of a deployment")
    return None


def _with_repositories(view: View, op: Operation, data: _Data) -> Operation:
    """Returns the backup operation at its next step, with a restic repository chosen for each volume. In a
    scheduled backup of several volumes, a volume that can get no repository drops out. In any other backup, its
    error is raised.
    """
    backups = records.by_volume(records.distinct(view, records.listed(view)))
    members = []
    errors, causes = {}, {}
    warnings: list[str] = []
    for member in data.members:
        try:
            repository, notes = _repository_for(view, member, backups.get(member.repository.volume_id, []))
        except PyswarmError as exc:
            if not data.others or data.backup_id:
                raise
            errors[member.spec.name], causes[member.spec.name] = str(exc), causes_of(exc)
        else:
            members.append(replace(member, repository=repository))
            warnings += notes
    return _continue_with(
        replace(op, warnings=tuple(dict.fromkeys(filter(None, warnings)))),
        replace(data, noted_causes=causes),
        members,
        errors,
    )


def _repository_for(view: View, data: _Data, earlier: Sequence[Backup]) -> tuple[Repository, list[str]]:
    """Returns the repository for a volume's next backup, and warnings for the user, some of which may be empty."""
    if len(earlier) >= MAX_BACKUPS_PER_VOLUME:
        raise FailedPrecondition(
            f"volume {data.spec.name} has {len(earlier)} backups, which is the limit: "
            "remove some with 'pyswarm backup rm'"
        )
    uid, previous = data.repository.volume_id, earlier[-1] if earlier else None
    repository, _, warning = choose_repository(view, uid, data.node_id, data.store_name, previous, data.size_bytes)
    volume = view.volumes.get(data.volume_id)
    if volume is not None and not data.store_name:
        size_bytes = data.size_bytes or large.known_bytes(volume, earlier)
        # A user's backup goes where the default schedule keeps large data, and not to S3 against the setting.
        is_covered = defaults.applies(view, volume, earlier) and large.setting(view) is not LargeBackups.OFF
        if large.is_large(view, size_bytes) and (data.is_scheduled or is_covered or not repository.store):
            repository = large.destination(view, volume, size_bytes).repository
    # 'backup store add' shows the key. Without a store, nothing else would.
    reminder = _KEY_REMINDER if not earlier and not repository.store else ""
    return records.writable(view, repository), [warning, reminder]


def _continue_with(op: Operation, data: _Data, members: Sequence[_Data], errors: dict[str, str]) -> Operation:
    """Returns the backup operation at the step that backs up the volumes in ``members``, or as failed with
    ``errors`` if no member is left. For a Compose project, that step only takes local snapshots or temporary
    copies of them.
    """
    if not members:
        return _failed_for(op, data, errors)
    step = Stage.CAPTURING if data.backup_id else Stage.COPYING
    return steps.advanced(
        op, step, replace(members[0], others=tuple(members[1:]), errors=errors, noted_causes=data.noted_causes)
    )


def _after_capture(tx: Transaction, op: Operation, data: _Data, result: BackupSetResult) -> Operation:
    """Returns the backup operation at its next step once the node has captured a project's volumes (taken a local
    snapshot or temporary copy of each), with the backups' IDs as its result. An error for any volume fails the
    operation.
    """
    if result.errors:
        _leave_to_large_backups(tx, data, result)
        too_large = dict.fromkeys(result.outgrown, (ErrorCause.TOO_LARGE,))
        return _failed_for(op, replace(data, noted_causes=result.noted_causes | too_large), result.errors)
    ids = []
    for member in data.members:
        is_unchanged = member.spec.name in result.unchanged
        ids.append(tx.view.backups.find(member.unchanged_id).original_id if is_unchanged else member.backup_id)
    return steps.advanced(op, Stage.COPYING, result=" ".join(ids))


def _leave_to_large_backups(tx: Transaction, data: _Data, result: BackupSetResult) -> set[str]:
    """Marks the members with large data that the node has refused for their many new files, so that each gets a
    large backup of its own. Returns their names.
    """
    names = set()
    for member in data.members:
        if member.spec.name in result.outgrown and large.is_large(tx.view, member.size_bytes):
            pending = PendingLargeData(size_bytes=member.size_bytes, has_many_changes=True)
            tx.update(replace(tx.view.volumes.find(member.volume_id), pending_large=pending))
            names.add(member.spec.name)
    return names


def _failed_for(op: Operation, data: _Data, errors: dict[str, str]) -> Operation:
    """Returns the operation as failed with these errors, which are by volume name. Its spec keeps only those
    volumes, so that it does not count as a failed attempt for the volumes that got a backup.
    """
    names_by_error: dict[str, list[str]] = {}
    for name, error in errors.items():
        names_by_error.setdefault(one_line(error, _MAX_ERROR_CHARS), []).append(name)
    reasons = [f"{', '.join(names)}: {error}" for error, names in names_by_error.items()]
    spec = replace(op.spec, volumes=tuple(volume_id(data.node_id, name) for name in errors))
    causes = (cause for name in errors for cause in data.noted_causes.get(name, ()))
    return steps.aborted(replace(op, spec=spec), on_host(data.spec.hostname, ", ".join(reasons)), causes)


def _record_result(tx: Transaction, op: Operation, data: _Data, answer: bytes) -> Operation:
    """Stores the result of a single volume's backup job, and returns the operation at its next step. If a backup
    by the swarm's default schedule could not copy the files while the containers were paused, it is repeated with
    a longer pause, if one is allowed.
    """
    result = steps.result_of(actions.CREATE_BACKUP, answer)
    if data.survey is not None:
        before = tx.view.volumes.find(op.spec.volumes[0])
        if (volume := defaults.after_backup(before, result, data.survey.size_bytes)) != before:
            tx.update(volume)
        if result.snapshot is None and (max_pause_s := defaults.max_pause_s(volume)):
            return steps.advanced(op, Stage.COPYING, replace(data, max_pause_s=max_pause_s))
    if result.snapshot is None:
        return steps.aborted(
            op, f"{data.spec.hostname}: {one_line(result.error, _MAX_ERROR_CHARS)}", result.noted_causes
        )
    backup = _record(tx, op, data, result.snapshot, result, {})
    unrecorded.remove(tx, backup, result.earlier)
    op = replace(op, warnings=(*op.warnings, *_warnings(result, result.snapshot)))
    return steps.advanced(op, Stage.RECORDING, result=backup.id, is_committed=True)


def _record_set_result(tx: Transaction, op: Operation, data: _Data, result: BackupSetResult) -> Operation:
    """Stores the result of a job that backed up several volumes at one moment, and returns the operation at its
    next step.

    If the containers' pause was too short to copy a volume, no backup is stored. That volume fails unless it is
    allowed a longer pause, and the job is repeated for the volumes that ``_members_to_retry`` picks from the rest.
    """
    left_names = _leave_to_large_backups(tx, data, result)
    members = [member for member in data.members if member.spec.name not in left_names]
    errors = data.errors | {
        member.spec.name: result.errors[member.spec.name]
        for member in members
        if member.spec.name in result.errors
    }
    members = [member for member in members if member.spec.name not in errors]
    of_pauses = {name: outcome.noted_causes for name, outcome in result.made.items() if outcome.noted_causes}
    data = replace(data, noted_causes=result.noted_causes | of_pauses | data.noted_causes)
    #: By name, the new pause limit of each member for which the pause was too short.
    limits_s: dict[str, float] = {}
    for member in members:
        if (outcome := result.made.get(member.spec.name)) is not None:
            before, is_default = tx.view.volumes.find(member.volume_id), member.survey is not None
            set_member = sets.SetMember(before, member.member_survey or Survey(), is_default)
            if (volume := sets.after_pause(set_member, data.max_pause_s, outcome)) != before:
                tx.update(volume)
            if outcome.snapshot is None:
                limits_s[member.spec.name] = sets.pause_limit_s(volume, is_default=is_default)
    if not limits_s:
        return _record_set(tx, op, replace(data, errors=errors), members, result)
    errors |= {name: result.made[name].error for name, limit_s in limits_s.items() if limit_s <= data.max_pause_s}
    remaining = [member for member in members if member.spec.name not in errors]
    return _continue_with(op, data, _members_to_retry(tx.view, remaining, limits_s), errors)


def _members_to_retry(view: View, members: list[_Data], limits_s: dict[str, float]) -> list[_Data]:
    """Returns which of the volumes that are backed up together to try again after their containers' pause was too
    short to copy them, each with its new pause limit.

    ``limits_s`` has the longer limits by volume name. The longer pause is only for the tasks that need it, so the
    volumes of other tasks are left out, and stay due. If no member has a longer limit, all are returned.
    """
    for volumes in sets.divided(view, [view.volumes.find(member.volume_id) for member in members]):
        names = {volume.spec.name for volume in volumes}
        if longer_s := [limits_s[name] for name in names & limits_s.keys()]:
            return [replace(member, max_pause_s=max(longer_s)) for member in members if member.spec.name in names]
    return members


def _record_set(
    tx: Transaction, op: Operation, data: _Data, members: Sequence[_Data], result: BackupSetResult
) -> Operation:
    """Stores the outcome of backing up several volumes at one moment, and returns the operation at its next step.
    Each new backup gets a ``Backup`` object. For an unchanged volume, its earlier backup is marked as still
    current instead.
    """
    errors, made, backup_set = dict(data.errors), [], {}
    for member in members:
        name, earlier = member.spec.name, tx.view.backups.get(member.unchanged_id)
        if (outcome := result.made.get(name)) is not None and outcome.snapshot is not None:
            made.append((member, outcome.snapshot, outcome))
            backup_set[member.repository.volume_id] = op.created_at
            op = replace(
                op, warnings=(*op.warnings, *(f"{name}: {w}" for w in _warnings(outcome, outcome.snapshot)))
            )
        elif name in result.unchanged and earlier is not None:
            tx.update(replace(earlier, unchanged_at=op.created_at))
            backup_set[member.repository.volume_id] = earlier.started_at
        else:
            errors[name] = "no backup of it was made"
    if len(backup_set) <= 1:
        backup_set = {}
    backups = [_record(tx, op, member, snapshot, outcome, backup_set) for member, snapshot, outcome in made]
    for backup in backups:
        unrecorded.remove(tx, backup, result.made[backup.spec.name].earlier)
    if errors:
        return _failed_for(op, data, errors)
    if not backups:
        return steps.completed(op, op.result)
    # The catalog ends the operation once it has written a record to the store of its first repository.
    waiting = replace(data, repository=backups[0].repository, others=tuple(members))
    ids = op.result or " ".join(backup.id for backup in backups)
    return steps.advanced(op, Stage.RECORDING, waiting, result=ids, is_committed=True)


def _warnings(result: BackupResult, snapshot: Snapshot) -> Iterator[str]:
    if result.altered_count:
        yield (
            f"restic alters what is not UTF-8, so {result.altered_count} link(s) or attribute name(s) will not be "
            f"restored as they are: {', '.join(one_line(path, _MAX_ERROR_CHARS) for path in result.altered)}"
        )
    if snapshot.skipped_devices:
        yield f"{snapshot.skipped_devices} device file(s) were left out"


def _record(
    tx: Transaction,
    op: Operation,
    data: _Data,
    snapshot: Snapshot,
    result: BackupResult,
    backup_set: dict[str, datetime],
) -> Backup:
    """Stores the ``Backup`` object for a new restic snapshot, and returns it. Raises FailedPrecondition if the
    node has reported the snapshot of an earlier backup.
    """
    # The expiry of such a record would delete the earlier backup.
    if any(b.snapshot.id == snapshot.id and b.repository == data.repository for b in tx.view.backups.values()):
        raise FailedPrecondition(f"{data.spec.hostname} has reported an earlier backup as the new one")
    fingerprint = (data.survey or data.member_survey or Survey()).fingerprint
    if mismatches.was_found_since(tx.view, data.repository.volume_id, op.created_at):
        fingerprint = ""  # This backup may have the stale files too, so another has to follow.
    backup = Backup(
        id=data.backup_id or new_id(),
        snapshot=snapshot,
        spec=data.spec,
        repository=data.repository,
        started_at=op.created_at,
        is_scheduled=data.is_scheduled,
        is_default=data.survey is not None,
        fingerprint=fingerprint,
        backup_set=backup_set,
        is_for_deployment=op.spec.is_for_deployment,
        is_large=large.is_large(tx.view, data.size_bytes),
        bytes_per_s=rates.after_backup(tx.view, data.repository.volume_id, result, snapshot.size_bytes),
    )
    tx.create(backup)
    if (volume := tx.view.volumes.get(data.volume_id)) is not None and volume.pending_large is not None:
        tx.update(replace(volume, pending_large=None))
    return backup

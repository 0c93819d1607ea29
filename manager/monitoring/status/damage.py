"""Finds the backups that are damaged, missing or were deleted for lack of space, or cannot be verified or copied
to a second host, and the volumes that a host's trash has deleted early, for the status. Pure.
"""

from collections.abc import Iterator, Sequence
from datetime import datetime

from pyswarm.common.command_lines import command_line
from pyswarm.common.types.backup import Backup, BackupState
from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.values.sizes import human_bytes
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.access.users.visibility import whole_view
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.backup_failures import failure_remedy
from pyswarm.manager.monitoring.status.comparisons import comparison_problems
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.keeping import redundancy
from pyswarm.manager.volume_data.backups.keeping.schedule import latest_operations
from pyswarm.manager.volume_data.backups.verifying import damage
from pyswarm.manager.volume_data.operations.steps import EVICTION, title

_WORDS = {
    BackupState.DAMAGED: "damaged",
    BackupState.MISSING: "missing",
    BackupState.SUSPECT: "being verified",
}


def damage_problems(view: View) -> Iterator[Problem]:
    """Yields a warning for each volume with backups that are damaged, missing or suspected of damage. Also yields
    one for each reachable backup repository whose last verification could not be carried out, unless its newest
    backup was verified since, and the warnings from comparisons with the live files.
    """
    yield from comparison_problems(view)
    listed = records.listed(view)
    for uid, backups in records.by_volume(listed).items():
        if bad := [backup for backup in backups if not backup.is_good]:
            yield _damage_problem(view, uid, bad, records.existing(view, backups))
    attempts = damage.attempts(view)
    for repository, backups in records.by_repository(listed).items():
        attempt, newest = attempts.get(damage.check_lock(repository)), backups[-1]
        if attempt is None or attempt.state is not OperationState.FAILED:
            continue
        is_settled = newest.verified_at is not None and newest.verified_at > attempt.updated_at
        if records.is_reachable(view, repository) and not is_settled:
            yield Problem(
                severity=Severity.WARNING,
                kind="backup",
                subject_id=attempt.spec.volumes[0],
                name=attempt.spec.name,
                title=f"The backups of volume {newest.spec.name} cannot be verified",
                since=attempt.updated_at,
                cause=sentence(attempt.error),
                remedy="Check the backup store, then verify the newest backup.",
                commands=(command_line("pyswarm backup verify", newest.original_id[:12]),),
            )


def history_problems(view: View, now: datetime) -> Iterator[Problem]:
    """Yields a warning for each node that has lately deleted backups for lack of space, for each early deletion
    from a trash, and for each volume whose backups could not be copied to a second host.
    """
    yield from _eviction_problems(view)
    yield from _trash_problems(view)
    yield from _single_host_problems(view, now)


def _eviction_problems(view: View) -> Iterator[Problem]:
    evictions = [op for op in view.operations.values() if op.spec.kind == EVICTION]
    if not evictions:
        return
    for node in view.nodes.values():
        if own := sorted((op for op in evictions if node.id in op.spec.volumes), key=lambda op: op.created_at):
            # A leader of release 0.7 has left the result empty.
            what = f": {own[-1].result}" if own[-1].result else ""
            earlier = f" That has happened {len(own)} times within a day." if len(own) > 1 else ""
            yield Problem(
                severity=Severity.WARNING,
                kind="backup",
                subject_id="evicted",
                aspect=node.id,
                name=node.display_name,
                title=f"Backups on {node.display_name} were deleted for lack of space{what}",
                since=own[0].created_at,
                cause=sentence(own[-1].warnings[0]) + earlier,
                remedy="Free some disk space there, add a node, or add a store with 'pyswarm backup store add'.",
                commands=(command_line("pyswarm backup ls"),),
            )


def _trash_problems(view: View) -> Iterator[Problem]:
    # The names are those of any stack's volumes, so a user who is limited to stacks must not see them.
    if whole_view(view) is not view:
        return
    for node in view.nodes.values():
        if (space := node.description.volume_space) is None:
            continue
        for loss in space.trash_losses:
            yield Problem(
                severity=Severity.WARNING,
                kind="node",
                subject_id=node.id,
                aspect=f"trash/{loss.entry_id}",
                name=node.display_name,
                title=f"The trash of {node.display_name} has deleted {loss.names} early",
                cause=f"Its disk was short of space or inodes, and that freed {human_bytes(loss.disk_bytes)}.",
                remedy="If you still need that data, look for a backup. This warning ends after a day.",
                commands=(command_line("pyswarm backup ls"),),
            )


def _single_host_problems(view: View, now: datetime) -> Iterator[Problem]:
    latest_copies = latest_operations(view, records.COPY)
    failed = {lock: op for lock, op in latest_copies.items() if op.state is OperationState.FAILED}
    if not failed:
        return
    for uid, backups in records.by_volume(redundancy.on_one_host(view, now)).items():
        if (attempt := failed.get(redundancy.lock_of(uid))) is not None:
            spec = backups[-1].spec
            yield Problem(
                severity=Severity.WARNING,
                kind="backup",
                subject_id=uid,
                aspect="copy",
                name=on_host(spec.hostname, spec.name),
                title=f"Backups of volume {spec.name} are on one host only",
                since=attempt.updated_at,
                cause=f"The {title(attempt)} has failed: {attempt.error.rstrip('.')}.",
                remedy=f"{failure_remedy(attempt.causes)} The copy is tried again every ten minutes.",
                commands=(command_line("pyswarm backup ls", spec.name),),
            )


def _damage_problem(view: View, uid: str, bad: Sequence[Backup], good: Sequence[Backup]) -> Problem:
    """Returns the warning for the volume with this ``uid``, whose ``bad`` backups are damaged, missing or
    suspect.
    """
    newest = bad[-1]
    name, hostname, backup_command = newest.spec.name, newest.spec.hostname, ""
    volume = next((volume for volume in view.volumes.values() if volume.uid == uid), None)
    node = view.nodes.get(volume.node_id) if volume is not None else None
    if volume is not None and node is not None:
        name, hostname = volume.spec.name, node.display_name
        if not node.status.is_away and not (good and good[-1].made_at >= newest.made_at):
            backup_command = command_line("pyswarm volume backup", on_host(view.nodes.ref_of(node.id), name))
    remedy, commands = _damage_remedy(bad, good, backup_command)
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id=uid,
        aspect="damage",
        name=on_host(hostname, name),
        title=f"Backups of volume {name} {_verdict(bad)}",
        since=min((backup.checked_at for backup in bad if backup.checked_at is not None), default=None),
        cause=_damage_cause(view, bad, good),
        remedy=remedy,
        commands=commands,
    )


def _verdict(bad: Sequence[Backup]) -> str:
    if all(backup.state is BackupState.MISSING for backup in bad):
        return "are missing"
    return "may be damaged" if all(backup.may_be_intact for backup in bad) else "are damaged"


def _damage_cause(view: View, bad: Sequence[Backup], good: Sequence[Backup]) -> str:
    counts = ((sum(backup.state is state for backup in bad), word) for state, word in _WORDS.items())
    found = ", ".join(f"{count} {word}" for count, word in counts if count)
    repository = bad[-1].repository
    holder = view.nodes.get(repository.node_id)
    where = f"on {holder.display_name}" if holder is not None else f"in {repository.store or 'a lost store'}"
    left = f"The newest good backup is {good[-1].original_id[:12]}." if good else "No good backup is left."
    return f"Some backups {where} cannot be relied on: {found}. {left}"


def _damage_remedy(
    bad: Sequence[Backup], good: Sequence[Backup], backup_command: str
) -> tuple[str, tuple[str, ...]]:
    """Returns the remedy for a volume's ``bad`` backups, which are damaged, missing or suspected of damage, and
    the commands that go with it.

    ``backup_command`` makes a new backup of the volume. It is empty if a new backup is not needed or not possible.
    """
    remedies, commands = [], []
    # A backup that has a good copy elsewhere is not offered for 'backup rm', which would remove the good copy too.
    intact_ids = {backup.original_id for backup in good}
    if any(backup.original_id in intact_ids for backup in bad):
        remedies.append(
            "Check the store's disk. If another host has a good copy of a backup, the swarm copies it again to a "
            "host with room."
        )
    if backup_command:
        remedies.append("Make a new backup, which will share no data with the affected backups.")
        commands.append(backup_command)
    intact_ids |= {backup.original_id for backup in bad if backup.may_be_intact}
    lost_ids = dict.fromkeys(backup.original_id[:12] for backup in bad if backup.original_id not in intact_ids)
    if lost_ids:
        remedies.append("Check the store's disk, and remove the backups that are damaged or missing.")
        commands.append(command_line("pyswarm backup rm", *lost_ids))
    return " ".join(remedies) or "Wait until the backups have been verified.", tuple(commands)

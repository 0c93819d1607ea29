"""Finds the volumes whose files have differed from a backup, or cannot be compared with it, for the status.
Pure.
"""

from collections.abc import Iterator

from pyswarm.common.command_lines import command_line, option, quoted_command
from pyswarm.common.types.backup import Backup, Mismatch
from pyswarm.common.types.operation import OperationState
from pyswarm.common.types.status import Problem, Severity
from pyswarm.common.volumes.names import on_host
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import sentence
from pyswarm.manager.resources.volume_records import mismatches
from pyswarm.manager.volume_data.backups import records
from pyswarm.manager.volume_data.backups.verifying import compare, damage


def comparison_problems(view: View) -> Iterator[Problem]:
    """Yields a warning for each held backup, and for each volume whose last comparison has failed although the
    volume and its newest backup are within reach.
    """
    for backup, mismatch in mismatches.held(view):
        yield _mismatch_problem(backup, mismatch)
    failed = {lock: op for lock, op in damage.attempts(view).items() if op.state is OperationState.FAILED}
    if not failed:
        return
    by_uid = records.by_volume(records.distinct(view, records.existing(view, records.listed(view))))
    for volume in view.volumes.values():
        attempt, backups = failed.get(compare.lock_of(volume)), by_uid.get(volume.uid)
        if attempt is not None and backups and compare.can_compare(view, volume, backups[-1]):
            yield Problem(
                severity=Severity.WARNING,
                kind="backup",
                subject_id=volume.id,
                aspect="comparison",
                name=attempt.spec.name,
                title=f"Volume {attempt.spec.name} cannot be compared with its backup",
                since=attempt.updated_at,
                cause=sentence(attempt.error),
                remedy="Check the volume's disk and the backup store. The next comparison begins within a day.",
            )


def _mismatch_problem(backup: Backup, mismatch: Mismatch) -> Problem:
    ref = backup.original_id[:12]
    # Notifications send commands to outside services, which must not learn the names of files.
    download = command_line("pyswarm backup download", ref, option("--path", "FILE"), option("-o", "COPY"))
    return Problem(
        severity=Severity.WARNING,
        kind="backup",
        subject_id=backup.repository.volume_id,
        aspect=f"mismatch/{ref}",
        name=on_host(backup.spec.hostname, backup.spec.name),
        title=f"Files of volume {backup.spec.name} differ from backup {ref}",
        since=mismatch.found_at,
        cause=(
            f"The content of {mismatches.file_names(mismatch)} differs, although no write is on record. Either "
            "the backup has missed a write, or the volume's disk is damaged."
        ),
        remedy=(
            "Check which version is right. Later backups get the volume's version. This backup stays until you "
            f"run {quoted_command('pyswarm backup rm', ref)}."
        ),
        commands=(download,),
    )

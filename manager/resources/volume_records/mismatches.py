"""Finds the backups from which live files have differed, and tells users about these files. Pure.

Nobody can tell whether the backup has missed a write, or the live disk has damaged the file. So the next backup
gets the live version, and the backup with the other version is held until a user removes it.
"""

from collections.abc import Container, Iterator
from datetime import datetime

from pyswarm.common.types.backup import Backup, Mismatch
from pyswarm.manager.consensus.state import View


def held(view: View) -> Iterator[tuple[Backup, Mismatch]]:
    """Yields one copy of each held backup, oldest first, with the files that have differed from it."""
    backups = {copy.original_id: copy for copy in view.backups.values() if copy.is_held and not copy.is_removed}
    for backup in sorted(backups.values(), key=lambda backup: backup.made_at):
        if backup.mismatch is not None:
            yield backup, backup.mismatch


def was_found_since(view: View, uid: str, since: datetime) -> bool:
    """Returns whether files of the volume with this ``uid`` were found to differ from a backup since that time."""
    return any(backup.repository.volume_id == uid and found.found_at >= since for backup, found in held(view))


def file_names(mismatch: Mismatch) -> str:
    """Returns a text such as ``"a", "b" and at least 3 more``."""
    names, more = ", ".join(f'"{path}"' for path in mismatch.paths), mismatch.count - len(mismatch.paths)
    return f"{names} and at least {more} more" if more > 0 else names


def restore_warnings(view: View, uids: Container[str]) -> tuple[str, ...]:
    """Returns a warning for each held backup of the volumes with these ``uids``, for a restore or a failover."""
    return tuple(
        f"check {file_names(mismatch)} in {backup.spec.name}: backup {backup.original_id[:12]} has other content "
        "than the volume had, and either may be the damaged one"
        for backup, mismatch in held(view)
        if backup.repository.volume_id in uids
    )

"""Measures how fast a volume's data is backed up and restored, and estimates the time of a restore. Pure.

Each backup carries its volume's latest rate. A restore's rate replaces that of a backup.
"""

import math

from pyswarm.common.types.backup import Backup, BackupResult
from pyswarm.manager.consensus.state import View
from pyswarm.manager.volume_data.backups import large

#: The least share of large data's threshold that gives a rate, as fixed costs dominate a small transfer.
_MIN_SHARE = 0.05
_MIN_READ_SHARE = 0.25
_MIN_DURATION_S = 0.001


def measured(view: View, size_bytes: int, duration_s: float) -> int:
    """Returns the bytes per second of a transfer, or 0 if it was too small to tell."""
    if size_bytes < _MIN_SHARE * large.threshold_bytes(view) or duration_s < _MIN_DURATION_S:
        return 0
    return min(int(size_bytes / duration_s), 2**63 - 1)


def after_backup(view: View, uid: str, result: BackupResult, size_bytes: int) -> int:
    """Returns the bytes per second that a new backup carries, of data with that size. A backup that has read only
    a small part keeps the earlier rate, as most of its time went into the files that it did not read.
    """
    earlier, own = latest(view, uid), measured(view, result.read_bytes, result.duration_s)
    if earlier and result.read_bytes < _MIN_READ_SHARE * size_bytes:
        return earlier
    return own or earlier


def latest(view: View, uid: str) -> int:
    """Returns the last measured bytes per second of the volume with this ``uid``, or 0 if there are none."""
    rated = (b for b in view.backups.values() if b.repository.volume_id == uid and b.bytes_per_s)
    newest = max(rated, key=lambda backup: backup.made_at, default=None)
    return newest.bytes_per_s if newest is not None else 0


def restore_s(view: View, backup: Backup) -> int | None:
    """Returns how long the restore of a backup is expected to take. A volume without a rate of its own gets the
    lowest of the swarm's rates. Returns None if no rate was ever measured.
    """
    bytes_per_s = latest(view, backup.repository.volume_id) or min(
        (other.bytes_per_s for other in view.backups.values() if other.bytes_per_s), default=0
    )
    return math.ceil(large.data_bytes(backup) / bytes_per_s) if bytes_per_s else None

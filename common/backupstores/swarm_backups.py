"""Saves and loads the backups of the swarm's own state in a backup store. They have the format of the files of
``pyswarm swarm backup``, and are encrypted with the recovery key.

The rules:

- A file is named after its time. The newest file is the last by name, even if a clock was ahead.
- The five newest backups are kept, and the last backup of each of the latest 30 days that have any.
- A restore takes the newest backup that is not damaged. A file also counts as damaged if it is not encrypted, or
  if its file format is too new for this release.

The functions with a ``store`` argument do blocking I/O.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import NamedTuple

from pyswarm.common.backups.swarm_file import decode_backup
from pyswarm.common.backupstores.keys import swarm_id
from pyswarm.common.backupstores.objects import ObjectStore
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound
from pyswarm.common.security.encrypted_backup import decrypt_backup, encrypt_backup, encryption_header_of

#: The newest backups are kept, and the last one of each of the latest days on which there were any.
KEEP_NEWEST, KEEP_DAYS = 5, 30
SWARMS_DIRECTORY = "swarms"
_NAME_FORMAT = "swarm-%Y%m%d-%H%M%S.backup"
_KEY = re.compile(rf"{SWARMS_DIRECTORY}/[0-9a-f]{{16}}/(swarm-\d{{8}}-\d{{6}}\.backup)")


class SwarmBackup(NamedTuple):
    """A backup of the swarm's own state that was loaded from a backup store and decrypted. ``warnings`` name the
    newer backups that were skipped as damaged.
    """

    content: bytes
    saved_at: datetime
    warnings: list[str]


def saved_times(store: ObjectStore, recovery_key: str) -> list[datetime]:
    """Returns the times in the names of the swarm's backups in the store, the oldest first."""
    found = map(_KEY.fullmatch, store.sizes(f"{SWARMS_DIRECTORY}/{swarm_id(recovery_key)}"))
    return sorted(datetime.strptime(key[1], _NAME_FORMAT).replace(tzinfo=UTC) for key in found if key)


def outdated(times: Sequence[datetime]) -> list[datetime]:
    """Returns the times of the swarm's backups that are to be deleted. ``times`` has all backups, the oldest
    first.
    """
    last_of_days = list({time.date(): time for time in times}.values())
    kept = {*times[-KEEP_NEWEST:], *last_of_days[-KEEP_DAYS:]}
    return [time for time in times if time not in kept]


def save(store: ObjectStore, recovery_key: str, content: bytes, now: datetime) -> None:
    """Encrypts a backup of the swarm and adds it to the store, and then removes the backups that are outdated."""
    times = saved_times(store, recovery_key)
    time = _time_after(store, recovery_key, times[-1], now) if times else now.replace(microsecond=0)
    store.put(_key(recovery_key, time), encrypt_backup(content, recovery_key, "recovery key", now.timestamp()))
    for old in outdated([*times, time]):
        store.delete(_key(recovery_key, old))


def _time_after(store: ObjectStore, recovery_key: str, last: datetime, now: datetime) -> datetime:
    """Returns the time for the name of a new backup, which is later than ``last``, the time of the newest stored
    backup.

    The new backup has to be the last by name, even if a clock was ahead. Its day must then still change when the
    real day does, or retention would count all backups until ``last`` as those of one day.
    """
    if last.date() > now.date():
        with suppress(InvalidArgument):
            if _made_at(store.get(_key(recovery_key, last))).date() < now.date():
                return last.replace(hour=0, minute=0, second=0) + timedelta(days=1)
    return max(now.replace(microsecond=0), last + timedelta(seconds=1))


def kept_since(store: ObjectStore, recovery_key: str, now: datetime) -> datetime:
    """Returns the time from which on backups of the swarm are kept: 30 days ago, or the time of the oldest stored
    backup if that is earlier. So a jump of the clock does not move the result past any backup.
    """
    return min([now - timedelta(days=KEEP_DAYS), *saved_times(store, recovery_key)])


def load_newest(store: ObjectStore, recovery_key: str) -> SwarmBackup:
    """Returns the newest backup of the swarm that is not damaged, decrypted.

    Raises NotFound if the store has no backup for this key, and FailedPrecondition if all are damaged.
    """
    times = saved_times(store, recovery_key)
    if not times:
        if any(map(_KEY.fullmatch, store.sizes(SWARMS_DIRECTORY))):
            raise NotFound("wrong recovery key: the store has backups of a swarm, but none that this key opens")
        raise NotFound("the store has no backup of a swarm: check the bucket and the prefix in its URL")
    warnings: list[str] = []
    for time in reversed(times):
        key = _key(recovery_key, time)
        try:
            stored = store.get(key)
            made_at, content = _made_at(stored), decrypt_backup(stored, recovery_key, key)
            decode_backup(content, key)
            return SwarmBackup(content, made_at, warnings)
        except InvalidArgument:
            warnings.append(f"{key} is damaged, and was skipped")
    raise FailedPrecondition(f"all {len(times)} backups of the swarm in the store are damaged")


def _made_at(stored: bytes) -> datetime:
    """Returns the time in the header of an encrypted backup. Raises InvalidArgument if the file is not encrypted,
    or its header is damaged.
    """
    # If plain files were accepted, whoever can write to the store could make new hosts run a swarm of their own.
    if (header := encryption_header_of(stored)) is None:
        raise InvalidArgument("the backup is not encrypted")
    return datetime.fromtimestamp(int(header.made_at_s), UTC)


def _key(recovery_key: str, time: datetime) -> str:
    return f"{SWARMS_DIRECTORY}/{swarm_id(recovery_key)}/{time.strftime(_NAME_FORMAT)}"

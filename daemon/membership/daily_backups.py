"""The daemon's part in the daily backups of the swarm. ``common/backupstores/daily_backups.py`` has the rules."""

import asyncio
from pathlib import Path

from pyswarm.common.backupstores.daily_backups import DailyBackups
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.runtime.asyncio_tasks import wait_at_most
from pyswarm.common.runtime.clock import Clock
from pyswarm.common.runtime.log import get_logger
from pyswarm.common.security.encrypted_backup import decrypt_backup, encryption_header_of
from pyswarm.common.system import strict_path
from pyswarm.daemon.state import Folders

log = get_logger("node")

#: How often the files are looked at without a reason, as a user may have deleted them.
_POLL_INTERVAL_S = 60.0


class DailyBackupWatch:
    """Finds out whether this manager has a daily backup, and acts on the leader's word about the other managers'
    backups: a manager remembers that word, and a worker gives up what it has left from its time as a manager.
    """

    def __init__(self, backups: DailyBackups, folders: Folders, clock: Clock) -> None:
        self._backups = backups
        self._folders = folders
        self._clock = clock
        self._is_due = asyncio.Event()
        #: Whether another manager has a daily backup; None until the leader has said so.
        self._is_elsewhere: bool | None = None
        self._noted: bool | None = None
        self._is_worker = False
        #: Whether this host is a manager with a daily backup.
        self.has_backup = False

    def told(self, *, is_worker: bool, is_elsewhere: bool) -> None:
        """Takes this node's role, and whether another manager has a daily backup, from the leader's message."""
        if (is_worker, is_elsewhere) != (self._is_worker, self._is_elsewhere):
            self._is_worker, self._is_elsewhere = is_worker, is_elsewhere
            self._is_due.set()

    def look_again(self) -> None:
        """Has the files looked at without delay."""
        self._is_due.set()

    async def run(self) -> None:
        """Calls ``settle`` after each change and regularly, until cancelled."""
        while True:
            self._is_due.clear()
            try:
                await asyncio.to_thread(self.settle)
            except OSError as exc:
                self.has_backup = False
                log.warning("cannot look after the daily backups on this host", reason=str(exc))
            await wait_at_most(self._is_due, self._clock, _POLL_INTERVAL_S)

    def settle(self) -> None:
        """Looks at the files, and acts on what the leader has said last. It blocks, and raises OSError."""
        is_elsewhere = self._is_elsewhere
        # A demoted manager may write the key again until it has stopped. Its data is removed after that.
        if self._is_worker and not strict_path.exists(self._folders.manager):
            self.has_backup = False
            if is_elsewhere:
                self._backups.give_up()
            else:
                self._backups.note_elsewhere(False)
                self._backups.drop_unused_key()
            return
        self.has_backup = not self._is_worker and self._backups.exist()
        if is_elsewhere is not None and is_elsewhere != self._noted:
            self._backups.note_elsewhere(is_elsewhere)
            self._noted = is_elsewhere


def after_leaving(backups: DailyBackups, *, may_be_last: bool, is_demoted: bool = False) -> None:
    """Tidies up after this host has left its swarm. A manager keeps the key of its daily backups, as it may have
    left in order to restore the swarm. It blocks.
    """
    try:
        if may_be_last:
            backups.note_elsewhere(False)
        backups.note_leave(is_demoted=is_demoted)
        backups.drop_unused_key()
    except OSError as exc:
        log.warning("cannot look after the daily backups on this host", reason=str(exc))


def opened_with_own_key(content: bytes, data_dir: Path, volumes_dir: Path) -> bytes:
    """Returns a backup of a swarm in clear text. Raises InvalidArgument with the cause ``NEEDS_KEY`` if the backup
    is encrypted and this host has no key for its swarm, and without that cause if the key fails. It blocks.
    """
    header = encryption_header_of(content)
    if header is None:
        return content
    key = ""
    try:
        # The ID comes from the file, and becomes a part of a path.
        if header.cluster_id.isalnum():
            key = DailyBackups(data_dir, volumes_dir, header.cluster_id).recovery_key()
    except OSError as exc:
        log.info("cannot read this host's key for the backup", reason=str(exc))
    if not key:
        raise InvalidArgument("this is encrypted: 'pyswarm swarm restore' opens it", ErrorCause.NEEDS_KEY)
    try:
        return decrypt_backup(content, key)
    except InvalidArgument as exc:
        raise InvalidArgument(
            "the backup is cut off or corrupt, as this host's recovery key of that swarm does not open it: "
            "use another backup, or give another key with --recovery-key-file"
        ) from exc

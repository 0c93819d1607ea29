"""Keeps a host's daily backups of its swarm useless to whoever has only these files.

1. A daily backup is encrypted with the unlock key under autolock, and otherwise with the recovery key, once that
   key has been shown. Until then it is in clear text, as a file whose key nobody knows is no backup.
2. The files in clear text are encrypted as soon as there is such a key.
3. A manager keeps the recovery key beside its data and apart from the files, so that ``swarm restore`` needs no
   input there, even if that data is damaged or deleted. With autolock, the host does not keep the key.
4. A host that is no manager any more deletes the key and the files in clear text, if another manager has a daily
   backup. Otherwise they may be all that is left of the swarm.
5. Files of other swarms, and files with other names, are never touched.

All functions that use the disk block, and raise OSError.
"""

import re
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.backups.swarm_file import head_of
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.encrypted_backup import OpenedBy, encrypt_backup, encryption_header_of
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import link_durably, make_directory_durably, remove_durably, write_durably

#: The directory that ``pyswarm-backup.service`` names.
DEFAULT_DIRECTORY = Path("/var/backups/pyswarm")
#: The names of the files that ``swarm backup`` writes into a directory.
FILE_NAME = re.compile(r"swarm-\d{8}-\d{6}\.backup")
#: The beginning of a file that is read to find its header.
_HEADER_BYTES = 4096


class BackupKey(NamedTuple):
    """A key that encrypts a backup of the swarm, and what kind of key it is."""

    kind: OpenedBy
    text: str

    def __repr__(self) -> str:
        return f"BackupKey({self.kind!r})"


def encrypt_clear_files(directory: Path, cluster_id: str, key: BackupKey, now_s: float) -> None:
    """Replaces each of the swarm's backups in ``directory`` that is in clear text with an encrypted file."""
    for path in _clear_files(directory, cluster_id):
        write_durably(path, encrypt_backup(path.read_bytes(), key.text, key.kind, now_s, cluster_id))


def _clear_files(directory: Path, cluster_id: str) -> list[Path]:
    return [path for path, is_encrypted in _files(directory, cluster_id).items() if not is_encrypted]


def _files(directory: Path, cluster_id: str) -> dict[Path, bool]:
    """Returns the swarm's backups in ``directory``, and for each file whether it is encrypted."""
    found = {}
    for path in strict_path.children(directory):
        if not FILE_NAME.fullmatch(path.name) or not strict_path.is_file(path):
            continue
        try:
            with path.open("rb") as file:
                beginning = file.read(_HEADER_BYTES)
            encryption = encryption_header_of(beginning)
            header = encryption or head_of(beginning)
        except (InvalidArgument, FileNotFoundError):
            continue  # The file is no backup, or a new backup has just displaced it.
        if header.cluster_id == cluster_id:
            found[path] = encryption is not None
    return found


def handed_over_key(volumes_dir: Path, cluster_id: str) -> Path:
    """Returns the file in which a host leaves a swarm's recovery key for the user to take."""
    return volumes_dir / f"recovery-{cluster_id}.key"


class DailyBackups:
    """This host's daily backups of one swarm, and its copy of the recovery key that opens them. ``data_dir`` and
    ``volumes_dir`` are the daemon's directories.
    """

    def __init__(self, data_dir: Path, volumes_dir: Path, cluster_id: str) -> None:
        self._cluster_id = cluster_id
        self._folder = _folder_of_swarms(data_dir) / cluster_id
        self._key = self._folder / "recovery.key"
        self._link = self._folder / "directory"
        #: This file exists while the leader last said that another manager has a daily backup.
        self._elsewhere = self._folder / "elsewhere"
        #: This file exists if the swarm has gone on without this host, and had such a backup then.
        self._superseded = self._folder / "superseded"
        self._handed_over = handed_over_key(volumes_dir, cluster_id)

    @classmethod
    def of_all_swarms(cls, data_dir: Path, volumes_dir: Path) -> list["DailyBackups"]:
        """Returns the daily backups of each swarm of which this host remembers something."""
        return [
            cls(data_dir, volumes_dir, path.name) for path in strict_path.children(_folder_of_swarms(data_dir))
        ]

    @property
    def directory(self) -> Path:
        """The directory of the files: the one that was noted last, or else the default."""
        return self._link.readlink() if strict_path.is_symlink(self._link) else DEFAULT_DIRECTORY

    def note_directory(self, directory: Path) -> None:
        """Remembers that a daily backup was written to ``directory``."""
        make_directory_durably(self._folder)
        link_durably(self._link, str(directory))

    def exist(self) -> bool:
        """Returns whether the host has a daily backup of the swarm."""
        return bool(_files(self.directory, self._cluster_id))

    def recovery_key(self) -> str:
        """Returns the swarm's recovery key, or an empty text if the host does not have it."""
        for path in (self._key, self._handed_over):
            if strict_path.exists(path):
                return path.read_text(errors="replace").strip()
        return ""

    def protect_with(self, key: BackupKey, now_s: float) -> None:
        """Keeps ``key`` if it is the recovery key, or else deletes the recovery key. Then encrypts the files that
        are in clear text.
        """
        if key.kind != "recovery key":
            _remove(self._key, self._handed_over)
        elif not strict_path.exists(self._key) or self.recovery_key() != key.text:
            make_directory_durably(self._folder)
            write_durably(self._key, f"{key.text}\n".encode())
        encrypt_clear_files(self.directory, self._cluster_id, key, now_s)

    def note_elsewhere(self, is_elsewhere: bool) -> None:
        """Remembers whether another manager has a daily backup, for the time when this host cannot ask."""
        _remove(self._superseded)
        if is_elsewhere:
            make_directory_durably(self._folder)
            write_durably(self._elsewhere, b"")
        else:
            _remove(self._elsewhere)

    def note_leave(self, *, is_demoted: bool) -> None:
        """Acts on this host's leave from a swarm that goes on, if another manager has a daily backup. A demoted
        host gives its backups up. A manager that has left by force keeps them until it is uninstalled.
        """
        if not strict_path.exists(self._elsewhere):
            return
        if is_demoted:
            self.give_up()
        else:
            write_durably(self._superseded, b"")

    def give_up(self) -> None:
        """Deletes the recovery key and the files in clear text. The encrypted files stay."""
        _remove(self._key, self._handed_over, *_clear_files(self.directory, self._cluster_id))
        self._forget()

    def drop_unused_key(self) -> None:
        """Deletes the recovery key if the host has never had a daily backup that needs it."""
        if not strict_path.is_symlink(self._link) and not self.exist():
            self._forget()

    def uninstall(self) -> str:
        """Removes what the host remembers of the daily backups. Unless the host has left a swarm that went on
        with another daily backup, the files in clear text stay, and the recovery key is left for the user to take.
        Returns a warning of what stays, or an empty text.
        """
        # The leader's last word is not enough: all managers of a lost swarm may be uninstalled with that word.
        if strict_path.exists(self._superseded):
            self.give_up()
            return ""
        directory, warning = self.directory, ""
        files = _files(directory, self._cluster_id)
        if not all(files.values()):
            warning = f"they stay in {directory} with all secrets in clear text: delete them, or move them"
        elif files and (key := self.recovery_key()):
            make_directory_durably(self._handed_over.parent)
            write_durably(self._handed_over, f"{key}\n".encode())
            warning = f"the key of those in {directory} stays in {self._handed_over}: delete it, or move it"
        self._forget()
        return warning and f"no other manager is known to have daily backups, so {warning} to a safe place"

    def _forget(self) -> None:
        _remove(*strict_path.children(self._folder))
        for folder in (self._folder, self._folder.parent):
            if strict_path.exists(folder) and not strict_path.children(folder):
                folder.rmdir()


def _folder_of_swarms(data_dir: Path) -> Path:
    return data_dir / "daily-backups"


def _remove(*paths: Path) -> None:
    for path in paths:
        if strict_path.lexists(path):
            remove_durably(path)

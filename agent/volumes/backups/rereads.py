"""Remembers the files that a volume's next backup must read although they seem unchanged. All calls block.

Each comparison that finds such files leaves a *note* with their paths. A volume may have backups in several
repositories, each of which may have the stale content. So a note stays until it is outdated (``destination.py``),
and each repository has a list of the notes that its backups have followed.
"""

import hashlib
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from pyswarm.common.ids import new_id
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import write_durably


def new_note_path(directory: Path, volume: str) -> Path:
    """Returns the place in ``directory`` for a new note about the volume."""
    return directory / f"{_prefix(volume)}-{new_id()}.reread"


def write_note(note: Path, paths: Iterable[bytes]) -> None:
    """Writes a note with these paths, which are relative to the volume's top."""
    note.parent.mkdir(mode=0o700, exist_ok=True)
    write_durably(note, b"\0".join(paths))


def read_note(note: Path) -> list[bytes]:
    """Returns the paths in a note."""
    return note.read_bytes().split(b"\0")


def pending_notes(followed_list: Path, volume: str) -> list[Path]:
    """Returns the notes about the volume that are beside a repository's list, and that this list lacks."""
    followed = _names_in(followed_list)
    notes = strict_path.children(followed_list.parent, f"{_prefix(volume)}-*.reread")
    return [note for note in notes if note.name not in followed]


def mark_followed(followed_list: Path, notes: Iterable[Path]) -> None:
    """Adds notes to a repository's list, once a backup there has read their files."""
    kept = [name for name in _names_in(followed_list) if strict_path.exists(followed_list.with_name(name))]
    write_durably(followed_list, "\n".join([*kept, *(note.name for note in notes)]).encode())


def _names_in(followed_list: Path) -> list[str]:
    with suppress(FileNotFoundError):
        return followed_list.read_text(errors="replace").split()
    return []


def _prefix(volume: str) -> str:
    return hashlib.sha256(volume.encode()).hexdigest()

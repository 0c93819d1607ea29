"""Reads all that a directory shows to anybody, and a manager's directory to somebody who has its keys."""

from contextlib import suppress
from pathlib import Path

from pyswarm.manager.consensus.raft import Keyring, UnlockKeys
from pyswarm.manager.consensus.raft.disk import Disk
from pyswarm.manager.consensus.raft.encryptedfile import decrypt_all
from pyswarm.manager.consensus.raft.journal import RaftJournal
from pyswarm.manager.consensus.raft.records import SegmentScan, decode_segment_header


def content_of(folder: Path) -> bytes:
    """Returns the content of all files below a folder, in which a running program may rename and remove some."""
    while True:
        # Skipping a file that is gone could miss its content under its new name.
        with suppress(FileNotFoundError):
            paths = [path for path in folder.rglob("*") if not path.is_symlink() and not path.is_dir()]
            return b"\n".join(path.read_bytes() for path in paths if not path.is_socket())


def readable(folder: Path, unlock_key: bytes = b"") -> bytes:
    """Returns what somebody with the keys can read in a manager's Raft directory: its files as they are, and the
    decrypted journal and snapshots. No manager may write there meanwhile.
    """
    given = UnlockKeys()
    if unlock_key:
        given.add(unlock_key)
    keys = Keyring(folder, Disk(), given)
    keys.load()
    found = [path.read_bytes() for path in folder.iterdir() if path.is_file()]
    for number, path in RaftJournal.segment_files(folder, Disk()):
        data = path.read_bytes()
        header = decode_segment_header(data, number, path)
        found += [record.payload for record in SegmentScan(data, header, keys, path, is_last=True)]
    for path in folder.glob("snapshot-*.snap"):
        _, index, term = path.stem.split("-")
        found.append(decrypt_all(path.read_bytes(), keys, f"snapshot {int(index)} {int(term)}"))
    return b"\n".join(found)

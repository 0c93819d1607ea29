"""Finds out how large a volume is and whether it has changed, without reading its files."""

import asyncio
import hashlib
import time

from pyswarm.agent.volumes.paths.files import Files, as_pattern
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system.memory_mappings import devices_with_untimed_writes, mapped_files
from pyswarm.common.system.programs import PIECE_BYTES, ProgramFailed, started
from pyswarm.common.types.backup import Survey

#: By how much a file's time may lag behind ``time.time``, as file times come from a coarser clock.
_CLOCK_MARGIN_S = 1
_BLOCK_BYTES = 512
#: For how long after its last modification a file counts as busy.
_BUSY_FOR_S = 600
#: The start of all hashed data. Backups by release 0.7 may have stale files, so their fingerprints must not match.
_FINGERPRINT_VERSION = b"2"


class _HardLinks:
    """Tracks the hard links seen in a walk, so that each file counts once and in full, as in a copy. A file's
    other links may be outside the volume: a media library is often linked to a directory of downloads.
    """

    def __init__(self) -> None:
        #: By file, how many of its links have not been seen yet.
        self._unseen: dict[bytes, int] = {}

    def is_first(self, file_id: bytes, link_count: int) -> bool:
        """Notes a link to a file, and returns whether no other link to that file has been seen."""
        is_first = file_id not in self._unseen
        unseen = self._unseen.pop(file_id, link_count) - 1
        if unseen > 0:
            self._unseen[file_id] = unseen
        return is_first


class _MappedFiles:
    """Tells which files may change through a memory mapping while their times stay."""

    def __init__(self) -> None:
        self._devices = devices_with_untimed_writes()
        self._files: set[tuple[int, int]] | None = None

    async def has(self, device: int, inode: int) -> bool:
        """Returns whether this is such a file. The host's processes are searched only once, and only if needed."""
        if device not in self._devices:
            return False
        if self._files is None:
            self._files = await run_in_own_thread(lambda: mapped_files(self._devices), "backups")
        return (device, inode) in self._files


async def survey(files: Files) -> Survey:
    """Returns the disk space that the files take, and a fingerprint of their metadata. The fingerprint is empty if
    the walk through the files has an error, as when files vanish meanwhile, or if a file is mapped into memory
    on a file system whose times may miss such writes.

    A change after the return gives another fingerprint, as no program can set a file's change time. The exception
    is a write through a memory mapping to a page that was not flushed since its last write.
    """
    found, changed_s = await _walk(files)
    # A further change within the same tick would leave the time as it is.
    await asyncio.sleep(min(max(changed_s + _CLOCK_MARGIN_S - time.time(), 0), _CLOCK_MARGIN_S))
    return found


async def _walk(files: Files) -> tuple[Survey, float]:
    """Walks the files with ``find``. Returns their disk space together with a hash of their metadata (the
    fingerprint), and the Unix time of their latest change.
    """
    pruned = [word for path in files.excluded for word in ("-path", as_pattern(str(path)), "-prune", "-o")]
    digest, size_bytes, changed_s, rest, is_whole = hashlib.sha256(_FINGERPRINT_VERSION), 0, 0.0, b"", True
    hard_links, busy_bytes, began_s = _HardLinks(), 0, time.time()
    mapped = _MappedFiles()
    # With -H, find follows the volume's directory if that is a link to another disk, as the backup does.
    argv = ["find", "-H", str(files.path), *pruned, "-printf", r"%y %b %n %D %T@ %C@ %i %s %P\0"]
    try:
        async with started(argv) as find:
            while data := await find.stdout.read(PIECE_BYTES):
                *entries, rest = (rest + data).split(b"\0")
                for entry in entries:
                    # The number of blocks is no part of the fingerprint, as it also changes when a file is written
                    # back.
                    kind, blocks, links, device, modified, identity = entry.split(b" ", 5)
                    changed, inode, _ = identity.split(b" ", 2)
                    digest.update(identity + b"\0")
                    is_whole = is_whole and not await mapped.has(int(device), int(inode))
                    if kind == b"d" or hard_links.is_first(device + b" " + inode, int(links)):
                        size_bytes += int(blocks) * _BLOCK_BYTES
                        if kind == b"f" and abs(float(modified) - began_s) < _BUSY_FOR_S:
                            busy_bytes += int(blocks) * _BLOCK_BYTES
                    changed_s = max(changed_s, float(changed))
    except ProgramFailed:
        is_whole = False  # files have vanished meanwhile
    fingerprint = digest.hexdigest() if is_whole else ""
    return Survey(size_bytes=size_bytes, fingerprint=fingerprint, busy_bytes=busy_bytes), changed_s


async def is_unchanged(files: Files, before: Survey) -> bool:
    """Returns whether no file has changed since the earlier measurement ``before``, by comparing a hash of the
    files' metadata with ``before.fingerprint``. Returns False if that fingerprint is empty.
    """
    return bool(before.fingerprint) and (await _walk(files))[0].fingerprint == before.fingerprint

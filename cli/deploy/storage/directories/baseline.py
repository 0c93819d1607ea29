"""Decides which edits in a directory go to its volume, from what ``up`` has sent before. Pure."""

import hashlib
import posixpath
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from pyswarm.common.volumes.file_digests import ABSENT, DIRECTORY, EMPTY, PLACEHOLDERS, Differences

#: So many earlier versions of a file are recognized after a restore or a failover.
_MAX_EARLIER = 8
#: SQLite writes to these, and may leave the database's own file as it was sent.
_JOURNALS = (b"-wal", b"-journal", b"-shm")
STARTED_EMPTY = "it started empty"


class DirectoryEntry(NamedTuple):
    """A file, link or directory of the client. ``mode`` has only the bits in which clones agree."""

    digest: bytes = ABSENT
    mode: int = 0


Local = Mapping[bytes, DirectoryEntry]


class BaselineFile(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """One name. ``digest`` and ``mode`` are the client's at the last ``up``; a leftover has none."""

    digest: bytes = ABSENT
    mode: int = 0
    #: What the volume had before.
    earlier: tuple[bytes, ...] = ()
    #: What the volume has, if that is not ``digest``.
    held: bytes | None = None
    #: It is being sent, so the volume has either.
    is_pending: bool = False
    #: A container has made it or the directory around it, so it is never sent.
    is_kept: bool = False

    @property
    def entry(self) -> DirectoryEntry:
        """What the client had."""
        return DirectoryEntry(self.digest, self.mode)

    @property
    def in_volume(self) -> bytes:
        """The digest that the volume should have."""
        return self.digest if self.held is None else self.held


class DirectoryBaseline(msgspec.Struct, frozen=True, omit_defaults=True):
    """What the swarm remembers of a directory. Clients of later releases read this too."""

    files: dict[bytes, BaselineFile] = {}
    #: The volume's, when it was last compared. A restore and a failover raise it.
    epoch: int = 0
    #: Why the directory is data, for good. Then nothing else is kept but the ``fingerprint`` of the client's.
    data: str = ""
    fingerprint: bytes = b""
    #: By ID, the ``ForceUpdate`` of the jobs that mounted it when files were last sent.
    jobs: dict[str, int] = {}


class EditDecision(NamedTuple):
    """``baseline`` is stored before ``sent`` is, which is written only while the volume has ``expected``. ``kept``
    are edits that would touch what containers have made, ``blocked`` those that would delete a directory, and
    ``withheld`` new files beside a ``kept`` one."""

    baseline: DirectoryBaseline
    sent: list[bytes] = []
    expected: dict[bytes, bytes] = {}
    kept: list[bytes] = []
    blocked: list[bytes] = []
    leftovers: list[bytes] = []
    withheld: list[bytes] = []


_NEW = BaselineFile()


def shown(name: bytes) -> str:
    """A name for messages."""
    return name.decode(errors="replace")


def fingerprint(local: Local) -> bytes:
    """Differs if the content does."""
    digests = sorted((name, entry.digest) for name, entry in local.items() if entry.digest != ABSENT)
    return hashlib.sha256(msgspec.msgpack.encode(digests)).digest()


def is_empty(local: Local) -> bool:
    """Whether it has nothing but directories and placeholders."""
    return not any(_is_content(name, entry.digest) for name, entry in local.items())


def is_unchanged(baseline: DirectoryBaseline, local: Local, epoch: int) -> bool:
    """Whether there is no reason to look at the volume."""
    last = {name: file.entry for name, file in baseline.files.items() if file.digest != ABSENT}
    return epoch == baseline.epoch and last == local and not any(f.is_pending for f in baseline.files.values())


def outdated(baseline: DirectoryBaseline) -> list[bytes]:
    """The files of which the volume has an earlier version than the client had at the last ``up``."""
    files = baseline.files.items()
    return [n for n, f in files if f.held is not None and not f.is_pending and f.digest not in (ABSENT, DIRECTORY)]


def first(local: Local, found: Differences, epoch: int, *, is_original: bool) -> DirectoryBaseline:
    """The baseline of a volume that has none, and differs from ``local`` by ``found``.

    Only the times of its files tell an edit on the client from a container's. They are compared with the time at
    which the volume was made, and that proves something only while it ``is_original``.
    """
    held = {name: found.digests.get(name, entry.digest) for name, entry in local.items()}
    if not any(_is_content(name, digest) for name, digest in held.items()):
        return _data(STARTED_EMPTY, local)
    for name, digest in sorted(held.items()):
        if digest == ABSENT:
            is_written = next(up for up in _parents(name) if held.get(up) != ABSENT) in found.modified
        else:
            is_written = name in found.modified and (digest != DIRECTORY or name in found.digests)
        if is_written or (name in found.digests and not is_original):
            return _data(f"a container may have changed {shown(name)}", local)
    files = {name: BaselineFile(*entry, held=found.digests.get(name)) for name, entry in local.items()}
    return DirectoryBaseline(files=files, epoch=epoch)


def to_compare(baseline: DirectoryBaseline, local: Local, *, resend: bool = False) -> dict[bytes, bytes]:
    """The digests that the volume has unless a container has interfered, for all names that ``decide`` needs."""
    files = baseline.files
    expected = dict.fromkeys(local.keys() - files.keys(), ABSENT)
    expected |= {name: file.in_volume for name, file in files.items() if not file.is_kept}
    due = [name for name, entry in local.items() if _is_due(files.get(name, _NEW), entry, resend)]
    for name in due:
        if _is_content(name, expected.get(name, ABSENT)):
            expected |= {name + suffix: ABSENT for suffix in _JOURNALS if name + suffix not in expected}
    filled = _filled((name, file.digest if file.is_pending else file.in_volume) for name, file in files.items())
    for name in _filled((name, local[name].digest) for name in due) - filled:
        if expected.get(name) == DIRECTORY:
            expected[name] = EMPTY
    return expected


def decide(
    baseline: DirectoryBaseline, local: Local, found: Mapping[bytes, bytes], epoch: int, *, resend: bool = False
) -> EditDecision:
    """``found`` is how the volume differs from ``to_compare``. With ``resend`` the ``outdated`` files go too."""
    seen = {**to_compare(baseline, local, resend=resend), **found}
    if why := _why_data(baseline, local, seen, epoch != baseline.epoch, resend):
        arrived = {n: DirectoryEntry(f.in_volume if f.is_pending else f.digest) for n, f in baseline.files.items()}
        return EditDecision(_data(why, arrived))
    files: dict[bytes, BaselineFile] = {}
    kept, blocked, leftovers, withheld = [], [], [], []
    contested = _contested(baseline, local, found, epoch != baseline.epoch)
    for name in sorted(baseline.files.keys() | local.keys()):
        before, entry, now = (
            baseline.files.get(name, _NEW),
            local.get(name, DirectoryEntry()),
            seen.get(name, ABSENT),
        )
        is_made = name in found and _is_made(before, now, epoch != baseline.epoch)
        if before.is_kept or is_made or any(files.get(owner, _NEW).is_kept for owner in _owners(name)):
            files[name] = BaselineFile(*entry, is_kept=True)
            kept += [name] if entry != before.entry and entry.digest not in (ABSENT, DIRECTORY) else []
            continue
        if name not in baseline.files and posixpath.dirname(name) in contested:
            contested.add(name)
            withheld += [name] if entry.digest != DIRECTORY else []
            continue
        now = DIRECTORY if now == EMPTY else now
        if now == DIRECTORY and entry.digest not in (ABSENT, DIRECTORY):
            blocked.append(name)
            entry = DirectoryEntry()
        elif entry.digest == ABSENT and now not in (ABSENT, DIRECTORY):
            leftovers.append(name)
        file = BaselineFile(*entry, before.earlier, None if now == entry.digest else now)
        if _is_sent(before, file, resend):
            files[name] = _pending(file, before)
            _add_parents(files, name)
        elif file != _NEW:
            files[name] = file
    return EditDecision(
        replace(baseline, files=files, epoch=epoch),
        [name for name, file in files.items() if file.is_pending],
        {name: digest for name, digest in seen.items() if not files.get(name, _NEW).is_kept},
        kept,
        blocked,
        leftovers,
        withheld,
    )


def written(baseline: DirectoryBaseline) -> DirectoryBaseline:
    """The baseline once the pending files are in the volume."""
    files = baseline.files.items()
    return replace(baseline, files={n: BaselineFile(*f.entry, f.earlier) if f.is_pending else f for n, f in files})


def without_history(baseline: DirectoryBaseline) -> DirectoryBaseline:
    """A smaller baseline, which takes a restored earlier version for a container's change."""
    return replace(baseline, files={name: replace(file, earlier=()) for name, file in baseline.files.items()})


def _data(why: str, local: Local) -> DirectoryBaseline:
    return DirectoryBaseline(data=why, fingerprint=fingerprint(local))


def _why_data(
    baseline: DirectoryBaseline, local: Local, seen: Mapping[bytes, bytes], is_restored: bool, resend: bool
) -> str:
    for name, file in baseline.files.items():
        if file.is_kept or file.in_volume == ABSENT:
            continue
        now = DIRECTORY if seen[name] == EMPTY else seen[name]
        # Users remove leftovers themselves, and a directory's files are checked on their own.
        may_be_gone = file.digest == ABSENT or file.in_volume == DIRECTORY
        if not _is_ours(file, now, is_restored) and not (now == ABSENT and may_be_gone):
            who = "a container or a restore" if is_restored else "a container"
            return f"{who} has {'removed' if now == ABSENT else 'changed'} {shown(name)}"
        if _is_content(name, now) and _is_due(file, local.get(name, DirectoryEntry()), resend):
            for journal in (name + suffix for suffix in _JOURNALS):
                found = seen.get(journal, ABSENT)
                if found != ABSENT and not _is_ours(baseline.files.get(journal, _NEW), found, is_restored):
                    return f"a container has written {shown(journal)}"
    return ""


def _contested(
    baseline: DirectoryBaseline, local: Local, found: Mapping[bytes, bytes], is_restored: bool
) -> set[bytes]:
    """The directories in which the client has a file that a container has made too. So the program has run on both
    sides, and the client's other new files there may be its data: a database would replay such a log."""

    def is_made(name: bytes) -> bool:
        file = baseline.files.get(name, _NEW)
        return file.is_kept or (name in found and _is_made(file, found[name], is_restored))

    return {posixpath.dirname(n) for n, entry in local.items() if _is_content(n, entry.digest) and is_made(n)}


def _is_ours(file: BaselineFile, digest: bytes, is_restored: bool) -> bool:
    """Whether ``up`` has put that into the volume."""
    if digest == file.in_volume or (file.is_pending and digest == file.digest):
        return True
    return is_restored and digest in (file.digest, *file.earlier)


def _is_made(file: BaselineFile, found: bytes, is_restored: bool) -> bool:
    """Whether ``found``, which was not expected, is something that a container has created or filled."""
    if file.in_volume == DIRECTORY:
        return found == DIRECTORY
    return file.in_volume == ABSENT and not _is_ours(file, found, is_restored)


def _is_due(before: BaselineFile, entry: DirectoryEntry, resend: bool) -> bool:
    return entry.digest != ABSENT and (entry != before.entry or before.is_pending or resend)


def _is_sent(before: BaselineFile, file: BaselineFile, resend: bool) -> bool:
    if not _is_due(before, file.entry, resend):
        return False
    if file.held is not None:
        return True
    # The volume has the content already. If it is pending, its tasks may have started without the other files.
    return file.digest != DIRECTORY and (
        before.is_pending or (before.digest != ABSENT and before.mode != file.mode)
    )


def _pending(file: BaselineFile, before: BaselineFile) -> BaselineFile:
    versions = dict.fromkeys((*file.earlier, before.digest, file.in_volume))
    return replace(file, earlier=tuple(versions)[-_MAX_EARLIER:], is_pending=True)


def _add_parents(files: dict[bytes, BaselineFile], name: bytes) -> None:
    """Sends those directories again that the volume no longer has."""
    for parent in _parents(name):
        if parent and files[parent].held is not None:
            files[parent] = _pending(files[parent], files[parent])


def _parents(name: bytes) -> Iterator[bytes]:
    while name:
        name = posixpath.dirname(name)
        yield name


def _owners(name: bytes) -> list[bytes]:
    """What a name is a part of: its directory, and for a journal its database."""
    return [posixpath.dirname(name), *(name.removesuffix(end) for end in _JOURNALS if name.endswith(end))]


def _is_content(name: bytes, digest: bytes) -> bool:
    return digest not in (ABSENT, DIRECTORY) and posixpath.basename(name) not in PLACEHOLDERS


def _filled(digests: Iterable[tuple[bytes, bytes]]) -> set[bytes]:
    """The directories that have content, at any depth."""
    nearest = {posixpath.dirname(name) for name, digest in digests if _is_content(name, digest)}
    return nearest | {parent for name in nearest for parent in _parents(name)}

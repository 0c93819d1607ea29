"""Replaces the files and directories in a directory that cannot be renamed with other data. All calls block.

That is a mount point, or a directory with *spared* paths, which are backed up separately. This module says "mount
point" for both. A spared path never moves, so its containers and its own restore go on undisturbed.

The work happens in ``EXCHANGE_DIRECTORY`` (``.pyswarm-exchange``), and the former data ends up in
``KEPT_DIRECTORY`` (``.pyswarm-kept``). Both are inside the mount point:

1. The entries with the present data, apart from the spared paths, move into ``EXCHANGE_DIRECTORY/old-NAME``.
2. The directory with the new data becomes ``EXCHANGE_DIRECTORY/new``. This rename commits the exchange.
3. ``old-NAME`` becomes ``KEPT_DIRECTORY/NAME``, or is removed if it has no data, unless ``keeps_empty``.
4. The entries of ``new`` move into the mount point, which gets the owner, mode and ACLs of ``new``.
5. ``new`` and ``EXCHANGE_DIRECTORY`` are removed, and both are empty by then.

If the mount point is only emptied, there is no ``new``, and step 3 commits the exchange.

So these directories say how far an interrupted exchange has come, and ``settle`` needs nothing else: it undoes one
that was not committed, and completes any other. No step deletes or overwrites a file, and no symbolic link is
followed.
"""

import os
import stat
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path, PurePath

from pyswarm.agent.volumes.paths.names import EXCHANGE_DIRECTORY, LOST_AND_FOUND, STAGING_PREFIX, is_data
from pyswarm.agent.volumes.paths.staging import opened, opened_in
from pyswarm.common.errors import AlreadyExists, FailedPrecondition
from pyswarm.common.ids import new_id
from pyswarm.common.system import strict_path
from pyswarm.common.system.attributes import copy_attributes, remove_acls
from pyswarm.common.system.durable import rename_durably, sync_folder
from pyswarm.common.types.replacement import KEPT_DIRECTORY, KEPT_INFIX

_NEW, _OLD_PREFIX = "new", "old-"


class Exchange:
    """Replaces the entries of one mount point with other data, in steps that can be completed or undone after a
    crash. No container may use the mount point meanwhile, except for the ``spared`` paths, which are relative to
    the mount point.
    """

    def __init__(self, mount_point: str, spared: Iterable[str] = ()) -> None:
        self._path = Path(mount_point)
        self._spared = {PurePath(path) for path in spared}
        #: The directories on the way to the spared paths, which stay too.
        self._leading = {parent for path in self._spared for parent in path.parents}

    def remove_spared(self, staged: Path) -> None:
        """Moves the copies of the spared paths out of the restored data ``staged``, into its staging directory."""
        with opened(self._path, creates=True) as top:
            self._spare_links(top, PurePath())
        self._remove_spared(staged, PurePath(), staged.parent)

    def _remove_spared(self, directory: Path, relative: PurePath, staging: Path) -> None:
        for name in os.listdir(directory):
            if self._is_spared(relative / name):
                os.rename(directory / name, staging / new_id())
            elif relative / name in self._leading:
                if not _is_directory(directory / name):
                    raise FailedPrecondition(
                        f"{self._path / relative / name} is not a directory in the new data, but has a recorded "
                        "path in it: restore to another path"
                    )
                with opened_in(directory, name) as inner:
                    self._remove_spared(inner, relative / name, staging)

    def _spare_links(self, directory: Path, relative: PurePath) -> None:
        """Spares the symbolic links through which spared paths lead, as these are not followed."""
        for name in os.listdir(directory):
            if relative / name in self._leading and _is_directory(directory / name):
                with opened_in(directory, name) as inner:
                    self._spare_links(inner, relative / name)
            elif relative / name in self._leading:
                self._spared.add(relative / name)

    def _is_spared(self, relative: PurePath) -> bool:
        """Returns whether an entry is a spared path, or holds the incoming or the replaced data of such a path."""
        for path in self._spared:
            is_beside = relative.parent == path.parent
            if relative == path or (
                is_beside and relative.name.startswith((path.name + KEPT_INFIX, STAGING_PREFIX))
            ):
                return True
        return False

    def run(self, source: Path | None, kept_name: str) -> None:
        """Replaces the mount point's entries with those of ``source``, a directory on the same file system. If
        ``source`` is None, the mount point is only emptied.

        The former entries are kept inside the mount point, in the directory ``kept_name`` below ``.pyswarm-kept``,
        which may be where ``source`` was. Call ``settle`` first, which finishes or undoes an interrupted call.
        """
        with opened(self._path, creates=bool(self._spared)) as top:
            self._spare_links(top, PurePath())
            outgoing = self._outgoing(top, source, kept_name)
            (top / EXCHANGE_DIRECTORY).mkdir(mode=0o700)
            with opened_in(top, EXCHANGE_DIRECTORY) as work:
                (work / f"{_OLD_PREFIX}{kept_name}").mkdir()
                with opened_in(work, f"{_OLD_PREFIX}{kept_name}") as old:
                    copy_attributes(top, old)
                    self._move_out(outgoing, top, old, PurePath())
                if source is None:
                    self._keep_old(top, work, keeps_empty=True)
                else:
                    rename_durably(source, work / _NEW)
        self.settle()

    def _move_out(self, names: Iterable[str], source: Path, target: Path, relative: PurePath) -> None:
        """Moves the named entries of the directory ``relative`` from ``source`` to ``target``, without the spared
        paths.
        """
        moving = [name for name in names if not self._is_spared(relative / name)]
        self._move((name for name in moving if relative / name not in self._leading), source, target)
        for name in (name for name in moving if relative / name in self._leading):
            (target / name).mkdir()
            with opened_in(source, name) as inner, opened_in(target, name) as inner_target:
                copy_attributes(inner, inner_target)
                self._move_out(os.listdir(inner), inner, inner_target, relative / name)
            if not os.listdir(target / name):
                (target / name).rmdir()

    def settle(self) -> None:
        """Finishes or undoes an interrupted replacement of the mount point's entries. It is finished if the new
        data has been renamed into the work directory ``.pyswarm-exchange`` already, and otherwise the old entries
        are put back. Does nothing if there is no such work directory.
        """
        with opened(self._path) as top:
            if not strict_path.lexists(top / EXCHANGE_DIRECTORY):
                return
            with opened_in(top, EXCHANGE_DIRECTORY) as work:
                if work.stat().st_uid != os.geteuid():
                    raise FailedPrecondition(
                        f"{self._path / EXCHANGE_DIRECTORY} does not belong to root: if a restore was "
                        "interrupted, give it back to root, and otherwise rename it"
                    )
                if strict_path.lexists(work / _NEW):
                    self._keep_old(top, work)
                    self._install_new(top, work)
                else:
                    self._put_back_old(top, work)
            (top / EXCHANGE_DIRECTORY).rmdir()
            sync_folder(top)

    def _outgoing(self, top: Path, source: Path | None, kept_name: str) -> list[str]:
        """Returns the names of the mount point's entries that have to make way for the new data in ``source``.
        Raises an error now for what would block the replacement when it can no longer be undone: ``kept_name``,
        the name for the old data, is taken, or ``source`` is not a directory or has an entry whose name pyswarm
        needs there.
        """
        kept = top / KEPT_DIRECTORY / kept_name
        if strict_path.lexists(kept) and not (
            source is not None and os.path.samestat(kept.lstat(), source.lstat())
        ):
            raise AlreadyExists(f"{self._path / KEPT_DIRECTORY / kept_name} exists already: move it away")
        if source is not None and not stat.S_ISDIR(source.lstat().st_mode):
            raise FailedPrecondition(f"{self._path} is a mount point, but the new data is not a directory")
        incoming = set(os.listdir(source)) if source is not None else set()
        outgoing, reserved = [], {KEPT_DIRECTORY, EXCHANGE_DIRECTORY}
        with os.scandir(top) as entries:
            for entry in entries:
                if is_data(entry) or (entry.name == LOST_AND_FOUND and entry.name in incoming):
                    outgoing.append(entry.name)
                else:
                    reserved.add(entry.name)
        if taken := sorted(incoming & reserved):
            raise FailedPrecondition(
                f"the new data for {self._path} contains {taken[0]}, which pyswarm needs there: "
                "restore it to another path"
            )
        return outgoing

    def _keep_old(self, top: Path, work: Path, *, keeps_empty: bool = False) -> None:
        """Moves the directory with the mount point's former entries from the work directory ``work`` into
        ``.pyswarm-kept`` in the mount point ``top``, or removes it if it has no data, unless ``keeps_empty``.
        """
        for name in _old_directories(work):
            with opened_in(work, name) as old, os.scandir(old) as entries:
                has_data = any(map(is_data, entries))
                if not has_data:
                    with suppress(FileNotFoundError):
                        (old / LOST_AND_FOUND).rmdir()
            if not (has_data or keeps_empty):
                (work / name).rmdir()
                continue
            with suppress(FileExistsError):
                (top / KEPT_DIRECTORY).mkdir(mode=0o700)
            with opened_in(top, KEPT_DIRECTORY) as kept:
                # Programs that walk their data directory fail at an entry which they cannot read.
                status = top.stat()
                os.chown(kept, status.st_uid, status.st_gid)
                remove_acls(kept)
                rename_durably(work / name, kept / name.removeprefix(_OLD_PREFIX))

    def _install_new(self, top: Path, work: Path) -> None:
        with opened_in(work, _NEW) as new:
            self._move(os.listdir(new), new, top, with_attributes=True)
            copy_attributes(new, top)
            sync_folder(top)
        (work / _NEW).rmdir()

    def _put_back_old(self, top: Path, work: Path) -> None:
        for name in _old_directories(work):
            with opened_in(work, name) as old:
                self._move(os.listdir(old), old, top)
            (work / name).rmdir()

    def _move(self, names: Iterable[str], source: Path, target: Path, *, with_attributes: bool = False) -> None:
        """Moves the named entries from ``source`` to ``target``, and flushes both directories, so that a crash
        after the return does not undo the move. Raises FailedPrecondition instead of overwriting an entry.

        A directory that has stayed in ``target`` for a spared path gets the entries of its counterpart, and with
        ``with_attributes`` also the owner, mode and ACLs.
        """
        for name in names:
            if _is_directory(target / name) and _is_directory(source / name):
                with opened_in(source, name) as inner, opened_in(target, name) as inner_target:
                    self._move(os.listdir(inner), inner, inner_target, with_attributes=with_attributes)
                    if with_attributes:
                        copy_attributes(inner, inner_target)
                (source / name).rmdir()
                continue
            if strict_path.lexists(target / name):
                raise FailedPrecondition(f"something else has written {self._path / name} meanwhile: move it away")
            try:
                os.rename(source / name, target / name)
            except OSError as exc:
                raise FailedPrecondition(f"{self._path / name} cannot be moved: {exc.strerror}") from exc
        sync_folder(target)
        sync_folder(source)


def _is_directory(entry: Path) -> bool:
    """Returns whether the entry exists and is a directory, and not a symbolic link to a directory."""
    return strict_path.lexists(entry) and stat.S_ISDIR(entry.lstat().st_mode)


def _old_directories(work: Path) -> list[str]:
    return [name for name in os.listdir(work) if name.startswith(_OLD_PREFIX)]

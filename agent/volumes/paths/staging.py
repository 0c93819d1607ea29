"""Puts new data at a host path, once all of it has arrived in a hidden directory on the same file system.

No existing data is deleted or overwritten; only an empty file or directory makes way. The directories on the way
to the path may belong to a user or a container, who could replace one by a symbolic link at any time. So each is
opened without following links, and then used by its descriptor. All calls block.
"""

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from pyswarm.agent.volumes.paths.names import LOST_AND_FOUND, staging_name
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.system import strict_path
from pyswarm.common.system.attributes import copy_attributes, remove_xattr
from pyswarm.common.system.durable import rename_durably

_DATA = "data"
_PRIVILEGES = stat.S_ISUID | stat.S_ISGID


@contextmanager
def opened(directory: Path, *, creates: bool = False) -> Iterator[Path]:
    """Opens a directory without following any symbolic link, and yields a path in ``/proc`` for its descriptor. No
    rename changes where that path leads, and child processes can use it too.

    ``creates`` makes the missing directories. Raises OSError for a link.
    """
    with ExitStack() as descriptors:
        descriptor = None
        for name in directory.parts:
            if creates and descriptor is not None:
                with suppress(FileExistsError):
                    os.mkdir(name, 0o755, dir_fd=descriptor)
            descriptor = os.open(name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=descriptor)
            descriptors.callback(os.close, descriptor)
        yield Path(f"/proc/{os.getpid()}/fd/{descriptor}")


@contextmanager
def opened_in(directory: Path, name: str) -> Iterator[Path]:
    """Opens the subdirectory ``name`` of a directory that is opened already, and yields a path in ``/proc`` for
    its descriptor. Raises OSError if the entry is a symbolic link.
    """
    descriptor = os.open(directory / name, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        yield Path(f"/proc/{os.getpid()}/fd/{descriptor}")
    finally:
        os.close(descriptor)


@contextmanager
def entry_of(path: str | Path) -> Iterator[Path]:
    """Opens the path's parent directory without following symbolic links, and yields the path by way of that
    descriptor, so that nobody can redirect it meanwhile.
    """
    with opened(Path(path).parent) as parent:
        yield parent / Path(path).name


class Staging:
    """The hidden staging directory in which new data for one host path waits until it is complete. It is inside
    the path or beside it.
    """

    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self.name = staging_name(path)

    @contextmanager
    def holder(self) -> Iterator[Path | None]:
        """Yields the opened directory that contains the staging directory: the path itself or its parent. Yields
        None if there is no staging directory.
        """
        for directory in (self._path, self._path.parent):
            with ExitStack() as stack:
                try:
                    found = stack.enter_context(opened(directory))
                except (FileNotFoundError, NotADirectoryError):
                    continue
                if strict_path.lexists(found / self.name):
                    yield found
                    return
        yield None

    def create(self, *, is_inside: bool) -> None:
        """Creates the staging directory inside or beside the path, and any missing directories above it, as Docker
        would.
        """
        with opened(self._path if is_inside else self._path.parent, creates=True) as holder:
            (holder / self.name).mkdir(mode=0o700)
        with self.data() as data:
            data.mkdir()

    @contextmanager
    def data(self) -> Iterator[Path]:
        """Yields the path of the directory with the new files, or with the one new file. Installing the data
        empties that directory or renames it away.

        Raises NotFound without a staging directory, and FailedPrecondition if other users have access to it.
        """
        with self.holder() as holder:
            if holder is None:
                raise NotFound(f"the new data for {self._path} was removed")
            with opened_in(holder, self.name) as staging:
                status = staging.stat()
                if status.st_uid != os.geteuid() or status.st_mode & 0o077:
                    raise FailedPrecondition(f"others can change the new data for {self._path}: try again")
                yield staging / _DATA

    def seal(self, *, is_file: bool) -> None:
        """Removes the setuid and setgid bits and the file capabilities from the staged files, as they would give
        this host's users further privileges. With ``is_file``, raises FailedPrecondition unless the data is a
        single file.
        """
        with self.data() as data:
            if is_file and [entry.is_file(follow_symlinks=False) for entry in os.scandir(data)] != [True]:
                raise FailedPrecondition(f"{self._path} is a file, but the new data is not a single file")
            waiting = [str(data)]
            while waiting:
                with os.scandir(waiting.pop()) as entries:
                    for entry in entries:
                        if entry.is_dir(follow_symlinks=False):
                            waiting.append(entry.path)
                        elif entry.is_file(follow_symlinks=False):
                            _drop_privileges(entry)

    def install(self, *, is_file: bool) -> None:
        """Moves the staged data to the path, or the rest of that data after an interrupted call. Does nothing
        without staged data. Instead of overwriting any data, it raises FailedPrecondition, or OSError if a
        directory with entries is in the way of a single file or of ``lost+found``.
        """
        with suppress(NotFound), self.data() as data, entry_of(self._path) as target:
            if not strict_path.exists(data):
                return
            if is_file:
                for file in data.iterdir():
                    _remove_if_empty(target)
                    self._rename(file, target)
            elif strict_path.lexists(target):
                self._fill(data)
            else:
                self._rename(data, target)

    def _fill(self, data: Path) -> None:
        """Moves the entries of ``data`` into the existing directory at the path, which also gets the attributes of
        ``data``. The directory itself is not replaced, as it may be a mount point or be mounted in a container.
        """
        with opened(self._path) as target:
            for name in os.listdir(data):
                if name != LOST_AND_FOUND:
                    self._require_free(target / name)
                os.rename(data / name, target / name)
            copy_attributes(data, target)

    def _rename(self, source: Path, target: Path) -> None:
        self._require_free(target)
        rename_durably(source, target)

    def _require_free(self, target: Path) -> None:
        if strict_path.lexists(target):
            raise FailedPrecondition(f"something else has written to {self._path} meanwhile: move it away")


def _remove_if_empty(target: Path) -> None:
    """Removes ``target`` if it is an empty file or an empty directory, which Docker makes where a mounted file is
    missing. Raises OSError for a directory that is not empty.
    """
    with suppress(FileNotFoundError):
        status = target.lstat()
        if stat.S_ISDIR(status.st_mode):
            target.rmdir()
        elif stat.S_ISREG(status.st_mode) and not status.st_size:
            target.unlink()


def _drop_privileges(file: os.DirEntry[str]) -> None:
    if (mode := file.stat(follow_symlinks=False).st_mode) & _PRIVILEGES:
        os.chmod(file, stat.S_IMODE(mode) & ~_PRIVILEGES)
    remove_xattr(Path(file), "security.capability")

"""A backup store in a directory of a node's disk."""

import errno
import os
import shutil
import tempfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition, NotFound
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import make_directory_durably, sync_folder

#: Files are written here and then renamed, so that restic never sees a part of one.
_INCOMING = ".incoming"


class DiskStore:
    """Storage for backups that keeps each object as a file below a directory of this node. It implements
    ``ObjectStore``.

    ``put`` refuses an object that is larger than what ``free_bytes`` returns, unless ``use_reserve`` allows it to
    take the disk space that the node otherwise keeps free. Before that, it calls ``make_room`` with the object's
    size. ``host`` names the node in messages.
    """

    def __init__(
        self,
        directory: Path,
        host: str,
        free_bytes: Callable[[], int],
        make_room: Callable[[int], None] = lambda _needed_bytes: None,
    ) -> None:
        self._directory = directory
        self._name = f"the backup store on {host} ({directory})"
        self._free_bytes = free_bytes
        self._make_room = make_room

    def remove_unfinished(self) -> None:
        """Removes what a crash left of files that were being written."""
        shutil.rmtree(self._directory / _INCOMING, ignore_errors=True)

    def put(self, key: str, data: bytes, *, use_reserve: bool = False) -> None:
        path, incoming = self._directory / key, self._directory / _INCOMING
        with self._errors():
            self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._make_room(len(data))
            if not use_reserve and len(data) > self._free_bytes():
                raise OSError(errno.ENOSPC, "")
            make_directory_durably(incoming)
            make_directory_durably(path.parent)
            descriptor, temporary = tempfile.mkstemp(dir=incoming)
            try:
                with open(descriptor, "wb") as file:
                    file.write(data)
                    file.flush()
                    os.fsync(descriptor)
                os.replace(temporary, path)
            finally:
                Path(temporary).unlink(missing_ok=True)
            sync_folder(path.parent)

    def get(self, key: str, offset: int = 0, length: int = 0) -> bytes:
        with self._errors(missing=key), (self._directory / key).open("rb") as file:
            file.seek(offset)
            return file.read(length or -1)

    def size(self, key: str) -> int:
        with self._errors(missing=key):
            return (self._directory / key).stat().st_size

    def sizes(self, directory: str) -> dict[str, int]:
        found = {}
        with self._errors():
            for parent, _, names in strict_path.walk(self._directory / directory):
                for path in (Path(parent, name) for name in names):
                    with suppress(FileNotFoundError):  # a lock that was just released
                        if strict_path.is_file(path):
                            found[str(path.relative_to(self._directory))] = path.stat().st_size
        return found

    def delete(self, key: str) -> None:
        with self._errors():
            (self._directory / key).unlink(missing_ok=True)

    @contextmanager
    def _errors(self, missing: str = "") -> Iterator[None]:
        """Translates an OSError in the block into FailedPrecondition, with a message that names this backup store.
        If ``missing`` has the key of the object that is being read, a missing file raises NotFound instead.
        """
        try:
            yield
        except OSError as exc:
            if missing and exc.errno == errno.ENOENT:
                raise NotFound(f"{self._name} has no {missing}") from exc
            if exc.errno in (errno.ENOSPC, errno.EDQUOT):
                raise FailedPrecondition(
                    f"{self._name} is full: free space there, remove backups, or add an S3 store",
                    ErrorCause.NO_ROOM,
                ) from exc
            raise FailedPrecondition(f"cannot use {self._name}: {exc.strerror}") from exc

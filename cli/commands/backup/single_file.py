"""Extracts the content of a single file from the tar stream of ``backup download --path``."""

import io
import tarfile
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from pyswarm.cli.shared.errors import CliError

#: How much of the archive is buffered to read the headers of its first entry, whose extended attributes take at
#: most 64 kB on most file systems.
_START_BYTES = 256 * 1024


class _Unwrapper:
    """Passes a tar stream on to ``write``. If the first entry is a regular file, only that file's content is
    passed on, unless ``keeps_archive`` is set.
    """

    def __init__(self, write: Callable[[bytes], None], *, keeps_archive: bool) -> None:
        self._write = write
        self._keeps_archive = keeps_archive
        self._start: bytes | None = b""
        #: The bytes of the file's content that are still to come; None if the whole archive is passed on.
        self._left_bytes: int | None = None

    def write(self, data: bytes) -> None:
        if self._start is not None:
            self._start += data
            if len(self._start) >= _START_BYTES:
                self.decide()
        elif self._left_bytes is None:
            self._write(data)
        else:
            self._write(data[: self._left_bytes])
            self._left_bytes -= min(len(data), self._left_bytes)

    def decide(self) -> None:
        """Reads the first entry from the buffered start of the tar archive, decides whether to pass on only that
        entry's content or the whole archive, and writes the buffer out accordingly. Later calls do nothing.
        """
        start, self._start = self._start, None
        if start is None:
            return
        try:
            with tarfile.open(fileobj=io.BytesIO(start), mode="r:") as archive:
                first = archive.next()
        except tarfile.TarError as exc:
            raise CliError(f"the archive cannot be read: {exc}") from exc
        if first is not None and first.isreg() and not self._keeps_archive:
            self._left_bytes, start = first.size, start[first.offset_data :]
        self.write(start)


@contextmanager
def unwrapping(write: Callable[[bytes], None], *, keeps_archive: bool) -> Iterator[Callable[[bytes], None]]:
    """Yields a function to which the pieces of a tar archive are written. If the archive's first entry is a
    regular file, ``write`` gets only that file's content. Otherwise, or with ``keeps_archive``, it gets the whole
    archive.
    """
    unwrapper = _Unwrapper(write, keeps_archive=keeps_archive)
    yield unwrapper.write
    unwrapper.decide()

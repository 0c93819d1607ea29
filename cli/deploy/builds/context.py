"""Hashes and archives the files of a build context, without the files that ``.dockerignore`` excludes."""

import hashlib
import io
import os
import stat
import tarfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import IO, NamedTuple, cast

from e2b_dockerfile_utils import PatternMatcher

from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MIB, read_file

IGNORE_FILE = ".dockerignore"
#: The Dockerfile's name in an archive. The Dockerfile is added separately, as it may be inline, ignored, or
#: outside the context.
ARCHIVED_DOCKERFILE = ".pyswarm.Dockerfile"
_MAX_IGNORE_BYTES = MIB
_CHUNK_BYTES = 1 << 16


class BuildContext(NamedTuple):
    """The directory of a build context, with the patterns of the files that are ignored."""

    directory: Path
    patterns: tuple[str, ...]

    def digest(self) -> str:
        """Returns a SHA-256 hash of the names, permissions and contents of the context's files. Times and owners
        do not count.
        """
        total = hashlib.sha256()
        # BuildKit reads only what the Dockerfile copies, so an unreadable file need not fail the build.
        for name, entry in self._entries(on_error=lambda _: None):
            try:
                state = (name, entry.stat(follow_symlinks=False).st_mode, _content(entry))
            except OSError as exc:
                state = (name, 0, exc.strerror or "")
            total.update(ascii(state).encode())
        return total.hexdigest()

    def write_archive(self, dockerfile: bytes, send: Callable[[bytes], None]) -> None:
        """Sends the context and the Dockerfile as a tar archive in which root owns all files, as ``docker build``
        does. Raises CliError for a file that cannot be read.
        """
        output = cast(IO[bytes], _Sender(send))
        with tarfile.open(fileobj=output, mode="w|", bufsize=_CHUNK_BYTES) as archive:
            for name, entry in self._entries(on_error=_unreadable):
                if name != IGNORE_FILE:
                    _add(archive, name, entry)
            # The engine removes these two from the context, as the ignore file lists them.
            ignored = f"{IGNORE_FILE}\n{ARCHIVED_DOCKERFILE}\n".encode()
            for name, content in ((ARCHIVED_DOCKERFILE, dockerfile), (IGNORE_FILE, ignored)):
                info = tarfile.TarInfo(name)
                info.size = len(content)
                archive.addfile(info, io.BytesIO(content))

    def _entries(self, on_error: Callable[[OSError], None]) -> Iterator[tuple[str, os.DirEntry[str]]]:
        """Yields the relative path and the entry of each file, directory and link that is not ignored, in a fixed
        order. Links are not followed.
        """
        ignored = PatternMatcher(list(self.patterns))
        pending = [""]
        while pending:
            prefix = pending.pop()
            try:
                entries = sorted(os.scandir(self.directory / prefix), key=lambda entry: entry.name)
            except OSError as exc:
                on_error(exc)
                continue
            for entry in entries:
                name, is_directory = prefix + entry.name, entry.is_dir(follow_symlinks=False)
                is_included = not ignored.matches(name)
                if is_included and (is_directory or entry.is_symlink() or entry.is_file()):
                    yield name, entry
                if is_directory and (is_included or ignored.may_match_under(name)):
                    pending.append(f"{name}/")


def read_context(directory: Path, dockerfile: Path | None = None) -> BuildContext:
    """Returns the build context of a directory, with the patterns of its ignore file. The Dockerfile's own ignore
    file has precedence over the directory's. Raises CliError if the ignore file cannot be read.
    """
    own = [Path(f"{dockerfile}{IGNORE_FILE}")] if dockerfile else []
    for path in (*own, directory / IGNORE_FILE):
        try:
            patterns = _patterns(read_file(path, _MAX_IGNORE_BYTES))
        except FileNotFoundError:
            continue
        except (OSError, ValueError) as exc:
            raise CliError(f"cannot read {path}: {getattr(exc, 'strerror', None) or exc}") from exc
        return BuildContext(directory, patterns)
    return BuildContext(directory, ())


def _patterns(content: bytes) -> tuple[str, ...]:
    """Returns the patterns in the content of an ignore file. Raises ValueError for content that Docker could not
    use.
    """
    # Docker would match nothing, and so put the files that were meant to stay out into the image.
    if b"\0" in content:
        raise ValueError("Docker reads it only as UTF-8: save it in that encoding")
    return tuple(PatternMatcher(content.decode("utf-8-sig", "surrogateescape").split("\n")).patterns)


def _content(entry: os.DirEntry[str]) -> str:
    """Returns the text that represents a directory entry's content in the hash of a build context: a file's
    SHA-256 hash, a link's target, or an empty text for a directory.
    """
    if entry.is_symlink():
        return os.readlink(entry)
    if entry.is_dir():
        return ""
    with open(entry, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def _add(archive: tarfile.TarFile, name: str, entry: os.DirEntry[str]) -> None:
    info = tarfile.TarInfo(name)
    try:
        status = entry.stat(follow_symlinks=False)
        info.mode, info.mtime = stat.S_IMODE(status.st_mode), int(status.st_mtime)
        if entry.is_symlink():
            info.type, info.linkname = tarfile.SYMTYPE, os.readlink(entry)
        elif entry.is_dir():
            info.type = tarfile.DIRTYPE
        else:
            with open(entry, "rb") as file:
                info.size = os.fstat(file.fileno()).st_size
                archive.addfile(info, file)
            return
    except OSError as exc:
        if exc.filename is None:  # The error is the connection's, and not the file's.
            raise
        _unreadable(exc)
    archive.addfile(info)


def _unreadable(exc: OSError) -> None:
    raise CliError(
        f"cannot read {exc.filename}: {exc.strerror}. If the build does not need it, add it to {IGNORE_FILE}"
    )


class _Sender(NamedTuple):
    """A stream with only a ``write`` function, which is all that ``tarfile`` needs to write an archive."""

    write: Callable[[bytes], None]

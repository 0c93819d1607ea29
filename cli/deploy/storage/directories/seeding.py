"""Creates the volumes that stand for directories of the client, and packs the directories' files into archives.

Each volume is restored from an archive. So it is either complete or missing, and tasks are placed on its node.
"""

import json
import os
import stat
import tarfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from urllib.parse import quote

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import failed
from pyswarm.cli.composefile.cluster.mounts.storage import INNER_LABEL, Directory
from pyswarm.cli.composefile.cluster.mounts.walk import Found
from pyswarm.cli.deploy.storage.directories.scan import contents
from pyswarm.cli.deploy.storage.placement.decide import Seed
from pyswarm.cli.deploy.storage.transfer import again_if_cut_off, upload
from pyswarm.cli.shared.errors import CliError, DaemonError
from pyswarm.cli.shared.output import emit
from pyswarm.cli.tasks.progress.operation import wait_ended
from pyswarm.common.docker.labels import SOURCE_LABEL, STACK_LABEL
from pyswarm.common.values.sizes import human_size
from pyswarm.common.volumes.file_digests import EXPECTED_NAME

_PIECE_BYTES = 256 * 1024
_END = bytes(2 * tarfile.BLOCKSIZE)


def seed_volumes(client: Client, project: str, seeds: list[Seed]) -> None:
    """Creates a volume for each of the ``seeds`` (a project directory with the host that was chosen for it), and
    fills the volume with the files of the client's directory.

    Raises CliError. If a file cannot be opened, that happens before any volume is made.
    """
    sizes = [_readable_bytes(seed.directory) for seed in seeds]
    if seeds:
        _await_interrupted(client, {seed.directory.volume for seed in seeds})
    for seed, size_bytes in zip(seeds, sizes, strict=True):
        directory, host = seed
        origin = f"{directory.portable} ({human_size(size_bytes)})"
        emit(f"Creating volume {directory.volume} on {host.name} from {origin}")
        again_if_cut_off(partial(_seed_volume, client, project, seed))


def _seed_volume(client: Client, project: str, seed: Seed) -> None:
    directory, host = seed
    labels = {STACK_LABEL: project, SOURCE_LABEL: directory.portable, INNER_LABEL: json.dumps(directory.inner)}
    try:
        operation = client.post(
            f"/pyswarm/volumes/{quote(directory.volume)}/restore", {}, node=host.id, labels=json.dumps(labels)
        )
    except DaemonError as exc:
        raise failed(f"failed to create volume {directory.volume}", exc) from exc
    upload_pieces(client, operation, archive(directory))


def upload_pieces(client: Client, operation: Any, pieces: Iterator[bytes]) -> Any:
    """Uploads a tar archive, given in pieces, to the operation that waits for it. Returns the finished operation.

    The operation is cancelled if the first piece cannot be read.
    """
    joined = _in_large_pieces(pieces)
    try:
        start = next(joined)
    except CliError:
        client.post(f"/pyswarm/operations/{operation['ID']}/cancel")
        raise
    return upload(client, operation, start, lambda _size: next(joined, b""))


def archive(directory: Directory) -> Iterator[bytes]:
    """Yields the directory as a tar archive, in pieces. Raises CliError if a file cannot be read.

    After an error the archive lacks its end marker, so that the node refuses it.
    """
    first_names: dict[tuple[int, int], str] = {}
    with _reading(directory):
        for found in contents(directory):
            first = _first_name(found, first_names)
            yield from _tar_member(found.name or ".", found, "" if first == found.name else first)
    yield _END


def changes_archive(directory: Directory, expected: bytes, changed: list[Found]) -> Iterator[bytes]:
    """Yields, in pieces, the tar archive with which a node updates edited files in a volume
    (``agent/volumes/sync``).

    Its first member is ``expected``, a serialized ``Expected``: the names of the files, and the digests that the
    volume must still have. The ``changed`` files follow, named by their positions in the list.
    """
    member = tarfile.TarInfo(EXPECTED_NAME)
    member.size = len(expected)
    yield member.tobuf() + expected + bytes(-len(expected) % tarfile.BLOCKSIZE)
    with _reading(directory):
        for position, found in enumerate(changed):
            yield from _tar_member(str(position), found)
    yield _END


def _tar_member(name: str, found: Found, linked_to: str = "") -> Iterator[bytes]:
    """Yields the tar header of a file, link or directory, and then any content. ``linked_to`` makes it a hard
    link.
    """
    member = tarfile.TarInfo(name)
    member.mode, (member.uid, member.gid) = stat.S_IMODE(found.mode), found.owner
    member.mtime = found.status.st_mtime if found.status else time.time()
    if stat.S_ISDIR(found.mode):
        member.type = tarfile.DIRTYPE
    elif stat.S_ISLNK(found.mode):
        member.type, member.linkname = tarfile.SYMTYPE, os.readlink(found.path)
    elif linked_to:
        member.type, member.linkname = tarfile.LNKTYPE, linked_to
    else:
        member.size = found.size_bytes
    yield member.tobuf(tarfile.PAX_FORMAT, "utf-8")
    if member.size:
        yield from _file_content(found)


def _first_name(found: Found, first_names: dict[tuple[int, int], str]) -> str:
    """Returns the name under which a file with hard links was met first, and notes a new file in ``first_names``.

    Any other file gets its own name.
    """
    if found.status is None or found.status.st_nlink == 1:
        return found.name
    return first_names.setdefault((found.status.st_dev, found.status.st_ino), found.name)


def _file_content(found: Found) -> Iterator[bytes]:
    """Yields a file's content, padded to whole tar blocks. Raises ValueError if the file has changed since it was
    listed.
    """
    left_bytes = found.size_bytes
    with open(found.path, "rb") as file:
        while data := file.read(min(left_bytes, _PIECE_BYTES)):
            left_bytes -= len(data)
            yield data
        now = os.fstat(file.fileno())
    if left_bytes or found.status is None or now.st_mtime_ns != found.status.st_mtime_ns:
        raise ValueError(f"{found.path} changed meanwhile; stop the program that writes to it")
    yield bytes(-found.size_bytes % tarfile.BLOCKSIZE)


def _in_large_pieces(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """Yields the same bytes in few large pieces, none of them empty, in place of many small pieces."""
    buffer = bytearray()
    for piece in pieces:
        buffer += piece
        if len(buffer) >= _PIECE_BYTES:
            yield bytes(buffer)
            buffer.clear()
    if buffer:
        yield bytes(buffer)


def _readable_bytes(directory: Directory) -> int:
    """Returns the total size of the directory's files. Raises CliError if one of them cannot be opened."""
    size_bytes = 0
    with _reading(directory):
        for found in contents(directory):
            if found.size_bytes:
                os.close(os.open(found.path, os.O_RDONLY))
                size_bytes += found.size_bytes
    return size_bytes


@contextmanager
def _reading(directory: Directory) -> Iterator[None]:
    """Turns the errors of reading the directory into CliError."""
    what = f"cannot copy {directory.portable} into a volume"
    try:
        yield
    except PermissionError as exc:
        raise CliError(f"{what}: {exc.filename} cannot be read; run this command once with 'sudo -E'") from exc
    except OSError as exc:
        raise CliError(f"{what}: {exc.filename or directory.path}: {exc.strerror}") from exc
    except ValueError as exc:
        raise CliError(f"{what}: {exc}") from exc


def _await_interrupted(client: Client, volumes: set[str]) -> None:
    """Waits until the restores of these volumes that are still in progress have ended.

    ``up`` fills a new volume by a restore. If that ``up`` was interrupted, the restore takes a moment to remove
    what it has written.
    """
    for operation in client.get("/pyswarm/operations"):
        is_ours = operation["Kind"] == "restore" and operation["Name"].rpartition("/")[2] in volumes
        if is_ours and operation["State"] in ("running", "aborting"):
            wait_ended(client, operation)

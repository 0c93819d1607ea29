"""Reads and writes the tar archives of volumes on this machine, and transfers them while the progress of the
backup or restore is shown.
"""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from io import BufferedReader
from pathlib import Path
from threading import Event, Thread
from typing import Any, cast

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.outages import is_unanswered
from pyswarm.cli.shared.compression import CannotDecompress, Decompressed
from pyswarm.cli.shared.errors import CliError, DaemonError, Detached, NoDaemon, UsageError
from pyswarm.cli.shared.output import note
from pyswarm.cli.tasks.progress.operation import follow
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.system import strict_path
from pyswarm.common.volumes.archive import TRUNCATED, Checksum

_UPLOAD_ATTEMPTS = 3
_PIECE_BYTES = 256 * 1024
_ZSTD_MAGIC = b"\x28\xb5\x2f\xfd"


@contextmanager
def archive_reader(path: str) -> Iterator[Callable[[int], bytes]]:
    """Opens a tar archive, or stdin for ``-``, and yields a function that reads up to a given number of bytes from
    it.

    An archive that is compressed with gzip, bzip2 or xz is decompressed, and one that is compressed with zstd is
    refused. Raises CliError.
    """
    with ExitStack() as stack:
        with _reading(path):
            file = cast(BufferedReader, sys.stdin.buffer) if path == "-" else stack.enter_context(open(path, "rb"))
            start = file.peek(len(_ZSTD_MAGIC))
        if start.startswith(_ZSTD_MAGIC):
            raise CliError(f"{path} is compressed with zstd: pass it through 'zstd -dc', and name '-' instead")
        opened = Decompressed(file)

        def read(size: int) -> bytes:
            with _reading(path):
                return opened.read(size)

        yield read


@contextmanager
def _reading(path: str) -> Iterator[None]:
    try:
        yield
    except (OSError, CannotDecompress) as exc:
        raise CliError(f"cannot read {path}: {getattr(exc, 'strerror', None) or exc}") from exc


@contextmanager
def archive_writer(path: str) -> Iterator[Callable[[bytes], None]]:
    """Opens a file for an archive, or stdout for ``-``, and yields a function that writes bytes to it.

    A regular file is written under a temporary name, and is renamed only if the ``with`` block succeeds. Raises
    CliError.
    """
    if path == "-" and sys.stdout.isatty():
        raise UsageError("an archive cannot be written to a terminal: use -o FILE, or '|'")
    target = Path(path)
    is_file = path != "-" and (strict_path.is_file(target) or not strict_path.exists(target))
    partial = target.resolve().with_name(f".pyswarm-{os.getpid()}.part") if is_file else target
    with _writing(path):
        flags = os.O_WRONLY | (os.O_CREAT | os.O_EXCL if is_file else 0)
        descriptor = os.dup(sys.stdout.fileno()) if path == "-" else os.open(partial, flags, 0o600)

    def write(data: bytes) -> None:
        with _writing(path):
            while data:
                data = data[os.write(descriptor, data) :]

    try:
        yield write
        if is_file:
            with _writing(path):
                os.fsync(descriptor)
                partial.rename(target.resolve())
    finally:
        os.close(descriptor)
        if is_file:
            partial.unlink(missing_ok=True)


@contextmanager
def _writing(path: str) -> Iterator[None]:
    try:
        yield
    except OSError as exc:
        raise CliError(f"cannot write {path}: {exc.strerror}") from exc


def download(client: Client, operation: Any, write: Callable[[bytes], None]) -> None:
    """Receives the tar archive that an operation produces, and passes its bytes to ``write``.

    Raises CliError, for example if the operation fails, or if the archive is truncated or has a wrong checksum.
    """
    checksum = Checksum()

    def receive(other: Client, path: str, query: dict[str, str]) -> None:
        reply = other.stream(path, query)
        while data := other.received(lambda: reply.read_some(_PIECE_BYTES)):
            checksum.update(data)
            write(data)

    _transfer_while_following(client, operation, receive)
    try:
        checksum.verify()
    except InvalidArgument as exc:
        raise CliError(str(exc)) from exc
    if not checksum.has_trailer:
        raise CliError(TRUNCATED)


class TransferCutOff(CliError):
    """An operation on a volume, such as a restore, has failed, and the transfer of its archive through the
    managers was interrupted, as by a leader election.
    """


def again_if_cut_off(begin_and_upload: Callable[[], None]) -> None:
    """Calls ``begin_and_upload``, and retries if it raises TransferCutOff because its upload was interrupted, up
    to ``_UPLOAD_ATTEMPTS`` times in all.

    Each attempt starts from the beginning, because an upload cannot be resumed.
    """
    for _ in range(_UPLOAD_ATTEMPTS - 1):
        try:
            return begin_and_upload()
        except TransferCutOff as exc:
            note(f"Trying again, as {exc}")
    return begin_and_upload()


def upload(client: Client, operation: Any, start: bytes, read: Callable[[int], bytes]) -> Any:
    """Uploads the tar archive for an operation that restores a volume or sends edited files to it, and returns the
    finished operation.

    ``start`` are the first bytes, which were read already, and ``read`` returns the rest.
    """

    def write_body(send: Callable[[bytes], None]) -> None:
        data = start
        while data:
            send(data)
            data = read(_PIECE_BYTES)

    return _transfer_while_following(
        client, operation, lambda other, path, query: other.upload(path, query, write_body)
    )


def _transfer_while_following(
    client: Client, operation: Any, transfer: Callable[[Client, str, dict[str, str]], Any]
) -> Any:
    """Runs ``transfer``, the upload or download of an archive, in a thread while the progress of its operation is
    shown, and returns the finished operation.

    If the transfer fails for a reason on this machine, such as an unreadable file, that error is raised. Otherwise
    the operation says whether the transfer has succeeded, and why not. If the user interrupts the command, the
    operation is cancelled.
    """
    errors: list[CliError] = []
    was_cut_off = Event()

    def run() -> None:
        with closing(Client(client.host)) as other:
            try:
                transfer(other, f"/pyswarm/operations/{operation['ID']}/archive", {"node": operation["NodeID"]})
            except (DaemonError, NoDaemon) as exc:
                if is_unanswered(exc):
                    was_cut_off.set()
            except CliError as exc:
                errors.append(exc)

    thread = Thread(target=run, daemon=True)
    thread.start()
    try:
        finished = follow(client, operation)
        thread.join()
    except Detached:
        client.post(f"/pyswarm/operations/{operation['ID']}/cancel")
        raise CliError(f"the {operation['Kind']} was cancelled: it cannot continue without this command") from None
    except (DaemonError, NoDaemon):
        if not errors:
            raise
    except CliError as exc:
        if not errors:
            raise (TransferCutOff(str(exc)) if was_cut_off.is_set() else exc) from None
    if errors:
        raise errors[0]
    return finished

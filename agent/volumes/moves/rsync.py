"""Runs rsync at both ends of a byte stream.

The stream is not trusted. The receiver is an rsync daemon that serves this one connection: chrooted into the copy,
write-only, without a network, and with only the capabilities that owners, modes and file capabilities need.
"""

import asyncio
import os
import socket
import tempfile
from asyncio.subprocess import DEVNULL
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from pyswarm.agent.volumes.local.directories import file_sizes
from pyswarm.agent.volumes.moves.changed import InitialListing, receive_changed
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition, PyswarmError, Unavailable
from pyswarm.common.runtime.asyncio_tasks import until_first_ends
from pyswarm.common.system.programs import (
    DETACHED,
    MAX_ERROR_CHARS,
    Confinement,
    ProgramFailed,
    require_program,
    started,
)
from pyswarm.common.text import one_line
from pyswarm.proto.streams import PIECE_BYTES, ByteStream

_OPTIONS = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--numeric-ids", "--delete"),
    *("--inplace", "--no-whole-file", "--modify-window=-1", "--no-motd", "--blocking-io"),
)
#: The block sizes to choose from, and the most blocks that one file may have. Smaller blocks than rsync's own
#: choice send less for a database's scattered pages. But rsync's memory grows with the number of blocks in one
#: file, holes included, and it gives up at 1 GiB.
_BLOCK_SIZES_BYTES, _MAX_BLOCKS = (8 * 1024, 16 * 1024), 4 * 2**20
#: Compression costs less than relaying the bytes that it saves. The two ends agree on the algorithm, which is zstd
#: since rsync 3.2.
_COMPRESSION = ("--compress", "--compress-level=1")
#: rsync starts a remote shell, which here only connects it with the socket that was its standard input.
_WITH_SOCKET = ("sh", "-c", 'exec "$@" 3<&0 </dev/null', "sh")
_REMOTE_SHELL = "sh -c 'exec 2>&- 4<&0; cat <&4 >&3 & exec cat <&3'"
_CAPABILITIES = "-all,+chown,+dac_override,+fowner,+fsetid,+setfcap,+setgid,+setuid,+sys_chroot"
_RECEIVER = Confinement(is_detached=True, capabilities=_CAPABILITIES)
#: The configuration of the receiving rsync daemon. The module's path is the working directory, so that no
#: character of the real path can have a meaning in this file.
_CONFIGURATION = """\
log file = /dev/stderr
reverse lookup = no
forward lookup = no
[volume]
path = /proc/self/cwd
use chroot = yes
uid = 0
gid = 0
read only = no
write only = yes
numeric ids = yes
munge symlinks = no
"""
#: rsync's exit codes for files that could not be read or written, and for files that vanished.
_INCOMPLETE = (23, 24)
_NO_ROOM = ("No space left on device", "Disk quota exceeded")


async def send(
    stream: ByteStream,
    files: Files,
    *,
    is_first: bool,
    is_last: bool,
    baseline: InitialListing | None = None,
) -> None:
    """Runs rsync once over the stream, which makes the receiver's directory the same as ``files``. A single file
    arrives inside that directory.

    A move of a volume has several such runs. Each compares sizes and modification times, and all but the last
    leave files that change meanwhile to the next run. The last run also compares the contents of all files that
    have changed since the file listing ``baseline`` was taken, or of all files if there is no listing.
    """
    directory, name = (files.path.parent, files.path.name) if files.is_file else (files.path, "")
    if is_last and files.is_file:
        await stream.write(os.fsencode(name) + b"\0\0")
    elif is_last:
        await (baseline or InitialListing(directory)).send_changed(stream)
    argv = [
        *_WITH_SOCKET,
        require_program("rsync"),
        *await _options(files.path, is_first=is_first),
        *files.rsync_excludes(),
        "--rsh",
        _REMOTE_SHELL,
        f"./{name}",
        "target::volume/",
    ]
    exit_code, stderr = await _run(stream, argv, directory, to_socket=False)
    if exit_code and (is_last or exit_code not in _INCOMPLETE):
        if "rsync: " not in stderr:
            # The receiver has failed, and its error says why.
            await stream.write_eof()
            while await stream.read():
                pass
        raise _rsync_error(exit_code, stderr)


async def _options(path: Path, *, is_first: bool) -> list[str]:
    if is_first:
        # The first round is not compressed, because its progress is the share of the volume's bytes that it has
        # sent.
        return [*_OPTIONS, "--sparse"]
    sizes = await file_sizes(path)
    blocks = [f"--block-size={size}" for size in _BLOCK_SIZES_BYTES if sizes.longest_bytes <= size * _MAX_BLOCKS]
    # In a file that exists, --sparse punches a hole for each block that begins or ends with a zero, changed or
    # not. Most pages of a database do, and each hole waits for the disk.
    return [*_OPTIONS, *_COMPRESSION, *blocks[:1], *(["--sparse"] if sizes.is_sparse else [])]


async def receive(stream: ByteStream, directory: Path, *, is_last: bool) -> None:
    """Receives one run of rsync from the stream into ``directory``. The sender can change nothing outside that
    directory. With ``is_last``, the stream begins with a list of changed files, which rsync is made to transfer
    again.

    The sender's rsync does not report every file that fails here, so a copy is complete only if both ends succeed.
    """
    if is_last:
        await receive_changed(stream, directory)
    with tempfile.NamedTemporaryFile("w", prefix="pyswarm-rsyncd-") as configuration:
        configuration.write(_CONFIGURATION)
        configuration.flush()
        daemon = [require_program("rsync"), "--server", "--daemon", f"--config={configuration.name}", "."]
        exit_code, stderr = await _run(stream, daemon, directory, _RECEIVER)
    # What this host cannot store would fail the last round too, with the task stopped for nothing.
    is_lasting = any(text in stderr for text in ("Operation not permitted", "not supported", *_NO_ROOM))
    if exit_code and (is_last or is_lasting or exit_code not in _INCOMPLETE):
        raise _rsync_error(exit_code, stderr)


def _rsync_error(exit_code: int, stderr: str) -> PyswarmError:
    """Returns the error to raise for a failed rsync, with a message for users."""
    if exit_code < 0:
        return Unavailable(f"rsync was ended by signal {-exit_code}")
    if any(text in stderr for text in _NO_ROOM):
        return FailedPrecondition("there is no room for the copy on the target", ErrorCause.NO_ROOM)
    lines = stderr.strip().splitlines()
    reason = next(
        (line[line.index("rsync: ") :] for line in lines if "rsync: " in line), lines[-1] if lines else ""
    )
    if "mknod" in reason:
        return FailedPrecondition(f"device files cannot be moved: {one_line(reason, MAX_ERROR_CHARS)}")
    return FailedPrecondition(one_line(reason, MAX_ERROR_CHARS) or f"rsync ended with exit code {exit_code}")


async def _run(
    stream: ByteStream,
    argv: Sequence[str],
    cwd: Path,
    confinement: Confinement = DETACHED,
    *,
    to_socket: bool = True,
) -> tuple[int, str]:
    """Runs a program whose standard input is a socket that is relayed to and from the stream. Returns its exit
    code and its standard error. With ``to_socket``, the socket is its standard output too.
    """
    ours, theirs = socket.socketpair()
    with ours, theirs, suppress(ProgramFailed):
        stdout = theirs.fileno() if to_socket else DEVNULL
        async with started(argv, confinement, cwd=cwd, stdin=theirs.fileno(), stdout=stdout) as program:
            theirs.close()
            ours.setblocking(False)
            await until_first_ends(_from_stream(stream, ours), _to_stream(ours, stream, program.ended))
    return program.ended.result()


async def _from_stream(stream: ByteStream, sock: socket.socket) -> None:
    """Passes the stream's data on to the socket, and then waits for the stream to fail. It never returns normally,
    and ends only by raising the stream's error.
    """
    async for data in stream:
        with suppress(ConnectionError):
            await asyncio.get_running_loop().sock_sendall(sock, data)
    with suppress(OSError):
        sock.shutdown(socket.SHUT_WR)
    await stream.failed()


async def _to_stream(sock: socket.socket, stream: ByteStream, ended: asyncio.Future[tuple[int, str]]) -> None:
    """Passes a program's output from the socket on to the stream, and returns when the program has ended."""
    with suppress(ConnectionError):
        while data := await asyncio.get_running_loop().sock_recv(sock, PIECE_BYTES):
            await stream.write(data)
    await asyncio.wait([ended])

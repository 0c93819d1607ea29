"""Runs ``btrfs send`` and a confined ``btrfs receive``, and inspects and deletes subvolumes."""

import asyncio
import fcntl
import os
import shutil
import stat
import struct
from asyncio.subprocess import PIPE
from collections.abc import AsyncIterable, Awaitable, Callable
from pathlib import Path

from pyswarm.agent.volumes.replication.default_acl import with_default_acl_last
from pyswarm.common.causes import ErrorCause
from pyswarm.common.errors import FailedPrecondition, Unavailable
from pyswarm.common.system import strict_path
from pyswarm.common.system.attributes import DEFAULT_ACL, read_xattr
from pyswarm.common.system.programs import (
    MAX_ERROR_CHARS,
    PIECE_BYTES,
    Confinement,
    ProgramFailed,
    require_program,
    run_program,
    started,
)
from pyswarm.common.text import excerpt, one_line

#: The last command of every stream: no payload, type 21, and its checksum.
END_COMMAND = bytes.fromhex("00000000 1500 506cc99d")
_SUBVOLUME_INODE = 256
#: ``BTRFS_IOC_GET_SUBVOL_INFO`` of linux/btrfs.h, and the ``ctransid`` in its result, which ``btrfs subvolume
#: show`` does not print.
_GET_SUBVOL_INFO, _SUBVOL_INFO = 0x81F8943C, struct.Struct("=344xQ152x")
#: The receiver's capabilities. It needs them for owners, modes and xattrs, the chroot, and the search for the
#: parent snapshot.
_CAPABILITIES = "-all,+chown,+dac_override,+fowner,+fsetid,+setfcap,+sys_chroot,+sys_admin"
_RECEIVER = Confinement(is_detached=True, drops_mknod=True, capabilities=_CAPABILITIES)


class ParentMissing(Unavailable):
    """Raised if ``btrfs receive`` lacks the parent snapshot that an incremental stream builds on."""


async def send(snapshot: Path, parent: Path | None, write: Callable[[bytes], Awaitable[None]]) -> None:
    """Passes the output of ``btrfs send`` to ``write``: the whole snapshot, or its difference from ``parent``. If
    the top directory of either has a default ACL, the stream is rewritten so that the received files do not
    inherit that ACL.
    """
    argv = [require_program("btrfs"), "-q", "send", *(("-p", parent) if parent else ()), snapshot]
    acl = read_xattr(snapshot, DEFAULT_ACL)
    parent_has_acl = parent is not None and read_xattr(parent, DEFAULT_ACL) is not None
    async with started(argv) as sender:
        if acl is None and not parent_has_acl:
            while data := await sender.stdout.read(PIECE_BYTES):
                await write(data)
            return
        # Most commands are a few bytes long, and each write is a message to the other node.
        piece = bytearray()
        async for command in with_default_acl_last(sender.stdout, acl, parent_has_acl=parent_has_acl):
            piece += command
            if len(piece) >= PIECE_BYTES:
                await write(bytes(piece))
                piece.clear()
        if piece:
            await write(bytes(piece))


async def receive(stream: AsyncIterable[bytes], directory: Path, name: str) -> None:
    """Runs ``btrfs receive`` on an untrusted stream, to create the snapshot ``name`` in ``directory``. The stream
    can reach nothing outside that directory. After an error, the directory may contain anything.
    """
    argv = [require_program("btrfs"), "-q", "receive", "-e", "--chroot"]
    end = b""
    try:
        async with started([*argv, directory], _RECEIVER, stdin=PIPE) as receiver:
            async for data in stream:
                end = (end + data[-len(END_COMMAND) :])[-len(END_COMMAND) :]
                if not await receiver.write(data):
                    break
            else:
                # btrfs would refuse it too, but not with an error that is retried.
                if end != END_COMMAND:
                    raise Unavailable("the stream of the volume ended early")
    except ProgramFailed as exc:
        raise _receive_error(exc) from exc
    if not is_subvolume(directory / name):
        raise FailedPrecondition("the stream does not contain the volume's snapshot")


def _receive_error(error: ProgramFailed) -> Exception:
    """Returns the error to raise for a failed ``btrfs receive``, with a message for users."""
    if "cannot find parent subvolume" in error.stderr:
        return ParentMissing("the copy lacks the parent snapshot; the next round sends the whole volume")
    if "No space left on device" in error.stderr:
        return FailedPrecondition("the copy has no room for the changes: grow the volume", ErrorCause.NO_ROOM)
    if "ERROR: mknod " in error.stderr:
        return FailedPrecondition("the volume has a device file, which cannot be copied: remove it")
    # Its first line only announces the chroot.
    lines = (line for line in error.stderr.splitlines() if line and not line.startswith("Chroot to "))
    reason = next(lines, f"exit code {error.exit_code}").removeprefix("ERROR: ")
    return FailedPrecondition(f"btrfs receive: {one_line(reason, MAX_ERROR_CHARS)}")


def is_subvolume(path: Path) -> bool:
    """Returns whether the path itself is a btrfs subvolume. A symbolic link to a subvolume does not count: the
    btrfs program follows links, and an untrusted stream may have made one.
    """
    try:
        status = path.lstat()
    except FileNotFoundError:
        return False
    return stat.S_ISDIR(status.st_mode) and status.st_ino == _SUBVOLUME_INODE


def last_change(subvolume: Path) -> int:
    """Returns the ID of the btrfs transaction that last changed a file of the subvolume. A snapshot has the ID
    that its origin had when it was taken.
    """
    descriptor = os.open(subvolume, os.O_RDONLY | os.O_DIRECTORY)
    try:
        return int(_SUBVOL_INFO.unpack(fcntl.ioctl(descriptor, _GET_SUBVOL_INFO, bytes(_SUBVOL_INFO.size)))[0])
    finally:
        os.close(descriptor)


async def delete(path: Path) -> None:
    """Deletes a subvolume, or whatever else is at the path."""
    if is_subvolume(path):
        await run_program("btrfs", "subvolume", "delete", "--commit-after", path)
    elif strict_path.is_symlink(path) or not strict_path.is_dir(path):
        path.unlink(missing_ok=True)
    else:
        await asyncio.to_thread(shutil.rmtree, path)


async def require_no_subvolumes(live: Path) -> None:
    """Raises FailedPrecondition if the subvolume ``live`` contains another subvolume, for example one that a
    container has made. In a snapshot, that subvolume would be an empty directory.
    """
    if listed := await run_program("btrfs", "subvolume", "list", "-o", live):
        path = listed.partition("\n")[0].partition(f" path {live.name}/")[2]
        raise FailedPrecondition(
            f'"{excerpt(path)}" in the volume is a btrfs subvolume, which cannot be copied: make it a directory'
        )

"""Mounts and unmounts a tmpfs, for files that must not reach a disk, and the bind mount of an open file."""

import ctypes
import errno
import os
from pathlib import Path

_MS_NOSUID, _MS_NODEV, _MS_NOEXEC, _MS_BIND = 0x2, 0x4, 0x8, 0x1000
_MNT_DETACH, _UMOUNT_NOFOLLOW = 0x2, 0x8

_libc = ctypes.CDLL(None, use_errno=True)


def mount_tmpfs(directory: Path, options: str, *, can_execute: bool = False) -> None:
    """Mounts a tmpfs that stays out of swap. Before Linux 6.4, that depends on ``MemorySwapMax=0`` in the systemd
    unit of the process that writes the files. Raises OSError.
    """
    flags = _MS_NOSUID | _MS_NODEV | (0 if can_execute else _MS_NOEXEC)
    try:
        _mount(directory, flags, f"{options},noswap")
    except OSError as exc:
        # Kernels before 6.4 do not have the option that keeps a tmpfs out of swap.
        if exc.errno != errno.EINVAL:
            raise
        _mount(directory, flags, options)


def bind_open_file(descriptor: int, point: Path) -> None:
    """Mounts an open file at ``point``, whatever has become of the file's name. Raises OSError."""
    source = f"/proc/self/fd/{descriptor}".encode()
    if _libc.mount(source, os.fsencode(point), None, ctypes.c_ulong(_MS_BIND), None) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot mount a file: {os.strerror(number)}", str(point))


def unmount(directory: Path) -> bool:
    """Unmounts the directory; returns whether it was mounted. Raises OSError."""
    if _libc.umount2(os.fsencode(directory), _MNT_DETACH | _UMOUNT_NOFOLLOW) == 0:
        return True
    number = ctypes.get_errno()
    if number not in (errno.EINVAL, errno.ENOENT):
        raise OSError(number, f"cannot unmount: {os.strerror(number)}", str(directory))
    return False


def _mount(directory: Path, flags: int, options: str) -> None:
    if _libc.mount(b"pyswarm", os.fsencode(directory), b"tmpfs", ctypes.c_ulong(flags), options.encode()) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"cannot mount a tmpfs: {os.strerror(number)}", str(directory))

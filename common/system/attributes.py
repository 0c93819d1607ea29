"""Gives restored files exactly the owners, modes and ACLs that they had. All calls block."""

import errno
import os
import shutil
from pathlib import Path, PurePath

ACCESS_ACL, DEFAULT_ACL = "system.posix_acl_access", "system.posix_acl_default"
_ABSENT = (errno.ENODATA, errno.ENOTSUP)


def read_xattr(path: PurePath, name: str) -> bytes | None:
    """Returns an extended attribute, or None if the file lacks it or its file system has no such attributes."""
    try:
        return os.getxattr(path, name)
    except OSError as exc:
        if exc.errno not in _ABSENT:
            raise
        return None


def remove_xattr(path: PurePath, name: str) -> None:
    """Removes an extended attribute, if the file has it."""
    if read_xattr(path, name) is not None:
        os.removexattr(path, name)


def remove_acls(path: PurePath) -> None:
    """Removes the access ACL and the default ACL of a file or directory, such as those that it has inherited from
    its parent when it was created.
    """
    remove_xattr(path, DEFAULT_ACL)
    remove_xattr(path, ACCESS_ACL)


def copy_attributes(source: Path, target: Path) -> None:
    """Gives ``target`` the owner, mode, times and extended attributes of ``source``, and no other ACLs."""
    status = source.stat()
    os.chown(target, status.st_uid, status.st_gid)
    remove_acls(target)
    shutil.copystat(source, target)

"""A directory with everything that a copy of a volume has to keep, and a way to compare two."""

import hashlib
import os
import stat
import struct
from pathlib import Path

HOLE_BYTES = 16 * 1024 * 1024
#: Lets user 1234 read, in the kernel's encoding.
_ACL = struct.pack("<I", 2) + b"".join(
    struct.pack("<HHi", *entry) for entry in ((1, 7, -1), (2, 4, 1234), (4, 5, -1), (16, 5, -1), (32, 0, -1))
)
_NET_RAW_CAPABILITY = struct.pack("<5I", 0x02000001, 1 << 13, 0, 0, 0)


def set_default_acl(directory: Path) -> None:
    """Sets a default ACL on the directory, which everything created in it from now on inherits."""
    os.setxattr(directory, "system.posix_acl_default", _ACL)


def fill(directory: Path) -> Path:
    """Fills a directory with what a copy must preserve, such as owners, links, ACLs, extended attributes and a
    sparse file, and returns the directory. Needs root.
    """
    (directory / "base" / "empty").mkdir(parents=True)
    table = directory / "base" / "table"
    table.write_bytes(os.urandom(300_000))
    os.chown(table, 999, 998)
    os.setxattr(table, "user.a=b", b"\xff\x00\n")
    os.link(table, directory / "hard")
    program = directory / "program"
    program.write_text("#!/bin/sh\n")
    program.chmod(0o4755)
    os.setxattr(program, "security.capability", _NET_RAW_CAPABILITY)
    (directory / "größe [1] *").write_text("text")
    (directory / "absolute").symlink_to("/etc/hostname")
    os.mkfifo(directory / "fifo")
    with open(directory / "sparse", "wb") as sparse:
        sparse.seek(HOLE_BYTES)
        sparse.write(b"end")
    (directory / "shared").touch()
    os.setxattr(directory / "shared", "system.posix_acl_access", _ACL)
    set_default_acl(directory / "base")
    os.setxattr(directory, "user.top", b"yes")
    os.chown(directory, 999, 999)
    directory.chmod(0o700)
    return directory


def described(directory: Path) -> dict[str, tuple[object, ...]]:
    """Returns the content, as a digest, and the attributes of a directory and of everything below it, by relative
    path.
    """
    found = {}
    for path in (directory, *directory.rglob("*")):
        status = path.lstat()
        content: object = os.readlink(path) if path.is_symlink() else None
        if stat.S_ISREG(status.st_mode):
            content = (hashlib.sha256(path.read_bytes()).hexdigest(), status.st_nlink)
        names = os.listxattr(path, follow_symlinks=False)
        xattrs = {name: os.getxattr(path, name, follow_symlinks=False) for name in names}
        attributes = (status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns, xattrs)
        found[str(path.relative_to(directory))] = (content, *attributes)
    return found


def has_holes(directory: Path) -> bool:
    """Returns whether the sparse file that ``fill`` creates still takes little disk space."""
    return (directory / "sparse").stat().st_blocks * 512 < HOLE_BYTES / 4

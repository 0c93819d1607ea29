"""Gives a host a mount namespace that differs from the machine's only in /srv.

All other mounts propagate both ways, so that a test sees what a daemon mounts, and the daemon what a test mounts.
A mount on /srv would propagate too. So its parent leaves its peer group meanwhile, and joins it again with
MOVE_MOUNT_SET_GROUP, which Linux has since 5.15. See mount_namespaces(7).

A process holds the namespace. A bind mount of it would be invisible from the other hosts.
"""

import ctypes
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .errors import LabError
from .names import REPOSITORY, LabHost
from .processes import ensure_running, recorded_pid, run

HOLDER = "mounts"
_START_LIMIT_S = 30.0
_SRV = Path("/srv")
_CLONE_NEWNS = 0x20000
_MS_PRIVATE = 0x40000
_AT_FDCWD = -100
_AT_RECURSIVE = 0x8000
# The C library has no functions for these before glibc 2.36. The numbers are the same on x86-64 and arm64.
_SYS_OPEN_TREE = 428
_SYS_MOVE_MOUNT = 429
_OPEN_TREE_CLONE = 0x1
_MOVE_MOUNT_F_EMPTY_PATH = 0x4
_MOVE_MOUNT_T_SYMLINKS = 0x10
_MOVE_MOUNT_SET_GROUP = 0x100
_HOLD = "import sys; sys.path.insert(0, sys.argv[1]); from lab.mounts import hold; hold(*sys.argv[2:])"
_libc = ctypes.CDLL(None, use_errno=True)


def share(lab_dir: Path) -> None:
    """Makes the machine's mounts shared where labs and tests mount something, as systemd does at boot."""
    if not _SRV.is_dir():
        raise LabError(f"each host's {_SRV} needs a mount point: run 'mkdir {_SRV}'")
    used = (Path("/"), Path("/run"), Path(tempfile.gettempdir()), _SRV, REPOSITORY, lab_dir)
    for point in sorted({_mount_point(path) for path in used}):
        run("mount", "--make-shared", str(point))


def ensure_namespace(host: LabHost) -> None:
    """Makes the host's mount namespace unless it exists."""
    if recorded_pid(host, HOLDER) is None:
        host.mount_namespace.unlink(missing_ok=True)
    host.srv.mkdir(exist_ok=True)
    paths = (Path(__file__).parents[1], host.mount_namespace, host.srv, REPOSITORY, host.lab.datadir)
    command = [sys.executable, "-I", "-S", "-c", _HOLD, *map(str, paths)]
    ensure_running(host, HOLDER, lambda: command, host.mount_namespace.exists, _START_LIMIT_S, own_mounts=False)


def hold(link: str, own_srv: str, *needed: str) -> None:
    """Makes a mount namespace with ``own_srv`` mounted on /srv, creates the symlink ``link`` to the namespace, and
    sleeps forever to keep it alive.

    The ``needed`` directories that are below the machine's /srv stay visible at the same paths.
    """
    srv = _SRV.resolve()
    parent = _mount_point(srv)
    paths = {path for each in needed for path in (Path(each), Path(each).resolve())}
    if srv in paths:
        sys.exit(f"the hosts' own {_SRV} would hide the checkout or the lab: move it into a directory below")
    with _opened(parent) as parents_peer, _opened(_mount_point(Path(own_srv))) as srvs_peer:
        _check(_libc.unshare(_CLONE_NEWNS), "unshare")
        own = _clone(Path(own_srv))
        kept = {path: _clone(path) for path in sorted(paths) if path.is_relative_to(srv)}
        with _private(parent, parents_peer):
            _move_mount(own, srv)
        # Outside, only empty directories appear: whoever deletes the lab's files must not delete the checkout.
        with _private(srv, srvs_peer):
            for path, tree in kept.items():
                if not any(other in kept for other in path.parents):
                    path.mkdir(parents=True, exist_ok=True)
                    _move_mount(tree, path)
    os.symlink(f"/proc/{os.getpid()}/ns/mnt", link)
    os.execvp("sleep", ["sleep", "infinity"])  # noqa: S606


def _mount_point(path: Path) -> Path:
    """Returns where the mount that contains a path is mounted."""
    return Path(run("findmnt", "--noheadings", "--output=TARGET", "--target", str(path)).splitlines()[0])


@contextmanager
def _opened(path: Path) -> Iterator[int]:
    descriptor = os.open(path, os.O_PATH)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def _private(point: Path, peer: int) -> Iterator[None]:
    """Makes the mount at ``point`` private during the block, so that new mounts on it stay in this namespace.
    Afterwards the mount joins the peer group of the descriptor ``peer``.
    """
    with _opened(point) as mount:  # the path may lead to another mount afterwards
        _check(_libc.mount(None, bytes(point), None, ctypes.c_ulong(_MS_PRIVATE), None), f"make {point} private")
        yield
        _move_mount(peer, Path(f"/proc/self/fd/{mount}"), _MOVE_MOUNT_SET_GROUP)


def _clone(path: Path) -> int:
    """Returns a recursive bind mount that is not attached yet."""
    flags = _OPEN_TREE_CLONE | _AT_RECURSIVE | os.O_CLOEXEC
    return _check(_libc.syscall(_SYS_OPEN_TREE, _AT_FDCWD, bytes(path), flags), f"open_tree {path}")


def _move_mount(source: int, target: Path, flags: int = 0) -> None:
    flags |= _MOVE_MOUNT_F_EMPTY_PATH | _MOVE_MOUNT_T_SYMLINKS
    done = _libc.syscall(_SYS_MOVE_MOUNT, source, b"", _AT_FDCWD, bytes(target), flags)
    _check(done, f"move_mount {target} (the lab needs Linux 5.15)")


def _check(result: int, what: str) -> int:
    if result < 0:
        sys.exit(f"{what}: {os.strerror(ctypes.get_errno())}")
    return result

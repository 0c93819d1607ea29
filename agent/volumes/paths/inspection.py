"""Finds out what this host has at a path, and whether the swarm may read or write there.

There are three steps, so that many paths cost little more than one:

1. ``probe`` asks the file system of one path. It blocks for as long as that does not answer.
2. ``Inspector.tables`` reads what holds for all paths, such as the mounts. It comes second, because a probe makes
   an automounter mount.
3. ``Inspector.judge`` decides from both, without any I/O.
"""

import os
import pwd
import stat
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.paths.names import EXCHANGE_DIRECTORY, is_data, staging_name
from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.system.mount_table import (
    FSTAB,
    MOUNTINFO,
    MountEntry,
    containing_mount,
    read_fstab,
    read_mounts,
)
from pyswarm.common.text import escaped
from pyswarm.common.types.hosts import PathInfo, PathState
from pyswarm.common.types.replacement import KEPT_DIRECTORY

_NO_LOGIN = ("nologin", "false")
#: The types of local file systems whose source is not a device.
_POOL_TYPES = ("zfs", "fuse.mergerfs", "virtiofs")
#: The types of read-only images, which come and go and have none of a task's writes.
_IMAGE_TYPES = ("iso9660", "udf", "squashfs")
NO_ANSWER = "does not answer"


class PathProbe(NamedTuple):
    """What the file system says about one host path, such as its mode and whether it has data. ``Inspector.judge``
    decides from this whether the swarm may copy or write the path. ``real`` is the path with its symbolic links
    resolved.
    """

    path: str
    real: str
    state: PathState
    mode: int
    outside_of: tuple[str, ...]
    #: The link or the file that is in the way of ``path``, and of ``real``, as a phrase that follows "it".
    path_obstacle: str
    real_obstacle: str
    #: The mode of its ``KEPT_DIRECTORY``; 0 if it has none.
    kept_mode: int
    has_exchange_directory: bool
    free_bytes: int = 0


class HostTables(NamedTuple):
    """The facts about this host that are needed to decide whether the swarm may copy or write any path: the
    mounts, the entries of fstab that are not mounted, the directories of Docker Engine and pyswarm, and the users'
    home directories.
    """

    mounts: Sequence[MountEntry]
    #: The entries of fstab that are not mounted.
    unmounted: Sequence[MountEntry]
    #: The directories of the engine and of pyswarm, and those of the accounts that can log in.
    own: Sequence[str]
    homes: Sequence[str]
    #: The directories of automounters, and the mount points that fstab lists with ``noauto``.
    on_demand: Sequence[str] = ()


class Seen(NamedTuple):
    """The result of inspecting a host path. ``info`` is what the leader is told, and ``files`` has the path with
    its symbolic links resolved, unless the file system did not answer.
    """

    info: PathInfo
    files: Files
    #: Why files that belong at the path may be missing, as a phrase that follows "it". Empty if nothing suggests
    #: that.
    gap: str = ""
    is_half_exchanged: bool = False

    @property
    def is_mount_point(self) -> bool:
        """Whether the path, with its links resolved, is a mount point."""
        return self.info.mount_point == str(self.files.path)

    def why_missing(self, mount_point: str, inner_disks: tuple[str, ...]) -> str:
        """Returns why the host path seems to lack the data that the swarm expects there, as a phrase that follows
        "it", such as "is missing". Returns an empty string if there is no sign of that; an empty directory alone
        is no such sign. ``mount_point`` is the mount point that the swarm has recorded for the path's file system,
        or empty if there is none. ``inner_disks`` are those that it has recorded inside the path.
        """
        if mount_point not in ("", self.info.mount_point):
            return f"is no longer on the file system at {mount_point}"
        if disk := self.info.absent_disk("", inner_disks):
            return f"lacks the file system at {disk}"
        if self.is_half_exchanged:
            return "is in the middle of a restore"
        return self.gap or ("is missing" if self.info.state is PathState.MISSING else "")


def probe(path: str) -> PathProbe:
    """Asks the file system about a path: for example where its symbolic links lead, its mode, and whether it is
    missing, empty or has data. It blocks for as long as the file system does not respond. The result's
    ``free_bytes`` is left at 0.
    """
    real = os.path.realpath(path)
    state, mode = _state_and_mode(real)
    return PathProbe(
        path=path,
        real=real,
        state=state,
        mode=mode,
        outside_of=tuple(_outside_of(path, real)),
        path_obstacle=_why_unreachable(path),
        real_obstacle=_why_unreachable(real),
        kept_mode=_own_mode(Path(real, KEPT_DIRECTORY)),
        has_exchange_directory=stat.S_ISDIR(_own_mode(Path(real, EXCHANGE_DIRECTORY))),
    )


@dataclass(frozen=True, kw_only=True)
class Inspector:
    """Reads the host's mounts and accounts, and judges whether the swarm may read or write at a path. ``own``
    returns the directories of Docker Engine and of pyswarm. ``rule`` gets a path, those directories and the users'
    home directories, and returns why the swarm refuses to back up and restore the path, or an empty string.
    """

    own: Callable[[], Iterable[str]] = tuple
    rule: Callable[[str, Iterable[str], Iterable[str]], str] = why_left_out
    mountinfo: Path = MOUNTINFO
    fstab: Path = FSTAB

    def mounts(self) -> list[MountEntry]:
        """Returns the host's mounts, without autofs. It reads the kernel's table, which never waits for a file
        system.
        """
        return [mount for mount in read_mounts(self.mountinfo) if mount.type != "autofs"]

    def tables(self) -> HostTables:
        """Returns the host's mounts, the entries of fstab that are not mounted, the directories of Docker Engine
        and of pyswarm, and the home directories of the accounts that can log in. It may block.
        """
        listed = read_mounts(self.mountinfo)
        mounts = [mount for mount in listed if mount.type != "autofs"]
        points = {"/", *(mount.point for mount in mounts)}
        unmounted = []
        on_demand = [mount.point for mount in listed if mount.type == "autofs"]
        for entry in read_fstab(self.fstab):
            if "noauto" in entry.options:
                on_demand.append(entry.point)
            if entry.point not in points and (point := os.path.realpath(entry.point)) not in points:
                unmounted.append(entry._replace(point=point))
        homes = []
        for account in pwd.getpwall():
            can_log_in = os.path.basename(account.pw_shell) not in _NO_LOGIN
            if can_log_in and account.pw_dir.startswith("/") and account.pw_dir != "/":
                homes.append(account.pw_dir)
        own = [os.path.realpath(directory) for directory in self.own() if directory]
        return HostTables(mounts, unmounted, own, homes, on_demand)

    def judge(self, found: PathProbe, tables: HostTables) -> Seen:
        """Judges a probed path: returns its state, its files, and why it may not be backed up or written, if so.
        It does no I/O.
        """
        real = found.real
        holder = containing_mount(real, tables.mounts)
        inside = [mount for mount in tables.mounts if mount.point != real and is_within(mount.point, real)]
        absent = [e for e in tables.unmounted if is_within(real, e.point) or is_within(e.point, real)]
        left_out = self._why_left_out(found, holder, tables)
        fixed = _not_mounted(real, absent[0]) if absent else _why_irreplaceable(found, holder, inside)
        info = PathInfo(
            state=found.state,
            is_file=stat.S_ISREG(found.mode),
            mount_point=escaped(holder.point),
            share=escaped(holder.source) if holder.is_network else "",
            left_out=escaped(left_out),
            refusal=escaped(left_out or found.path_obstacle or fixed),
            free_bytes=found.free_bytes,
            outside_of=tuple(escaped(above) for above in found.outside_of),
            real_path=escaped(real),
            real_path_refusal=escaped(left_out or found.real_obstacle or fixed),
            inner_disks=_lasting_disks(real, inside, tables.on_demand),
        )
        shares = tuple(Path(mount.point) for mount in inside if mount.is_network)
        files = Files(Path(real), info.is_file, shares, is_host_path=True, hidden=_hidden(found, holder, inside))
        gap = next((_not_mounted(real, entry) for entry in absent if _hides_data(entry, real, found.state)), "")
        return Seen(info, files, escaped(gap), found.has_exchange_directory)

    def _why_left_out(self, found: PathProbe, holder: MountEntry, tables: HostTables) -> str:
        """Returns why the swarm refuses to back up and restore this path like a volume, as a phrase that follows
        "it", such as "is a socket". Returns an empty string if the path is allowed. ``holder`` is the mount that
        has the path.
        """
        if reason := self.rule(found.path, tables.own, tables.homes):
            return reason
        if found.real != found.path and (reason := self.rule(found.real, tables.own, tables.homes)):
            return f"leads to {found.real}, which {reason}"
        if found.mode and not (stat.S_ISDIR(found.mode) or stat.S_ISREG(found.mode)):
            return "is a socket" if stat.S_ISSOCK(found.mode) else "is a device or a pipe"
        return "is in memory" if holder.type in ("tmpfs", "ramfs") else ""


def guess(path: str, mounts: Sequence[MountEntry]) -> Seen:
    """Returns the inspection result that is assumed for a path whose file system does not answer: the path has
    data, and may be neither copied nor written.
    """
    holder = containing_mount(path, mounts)
    info = PathInfo(
        state=PathState.DATA,
        mount_point=escaped(holder.point),
        share=escaped(holder.source) if holder.is_network else "",
        refusal=NO_ANSWER,
        is_silent=True,
    )
    return Seen(info, Files(Path(path)), NO_ANSWER)


def _state_and_mode(path: str) -> tuple[PathState, int]:
    try:
        status = os.stat(path)
        is_empty = _is_empty(path) if stat.S_ISDIR(status.st_mode) else not status.st_size
    except (FileNotFoundError, NotADirectoryError):
        return PathState.MISSING, 0
    except OSError:
        return PathState.DATA, 0
    return PathState.EMPTY if is_empty else PathState.DATA, status.st_mode


def _is_empty(directory: str) -> bool:
    with os.scandir(directory) as entries:
        return not any(map(is_data, entries))


def _own_mode(path: Path) -> int:
    """Returns the mode of the entry itself, even if that is a link; 0 if it cannot be seen."""
    with suppress(OSError):
        return path.lstat().st_mode
    return 0


def _hidden(found: PathProbe, holder: MountEntry, inside: Sequence[MountEntry]) -> tuple[Path, ...]:
    """Returns the hidden directories below the path that pyswarm may have made in a mount point: for incoming
    data, for a running replacement of the mount point's entries, and for replaced data. Backups and copies leave
    them out. ``holder`` is the mount that has the path, and ``inside`` are the mounts below the path.
    """
    if not stat.S_ISDIR(found.mode):
        return ()
    points = [mount.point for mount in inside if not mount.is_network]
    # A disk keeps its replaced data when it is mounted further up later.
    if holder.point == found.real or found.kept_mode:
        points.append(found.real)
    hidden = []
    for point in points:
        hidden += [Path(point, name) for name in (KEPT_DIRECTORY, EXCHANGE_DIRECTORY, staging_name(point))]
    return tuple(hidden)


def _lasting_disks(path: str, inside: Sequence[MountEntry], on_demand: Sequence[str]) -> tuple[str, ...]:
    """Returns the mount points of those mounts ``inside`` the path that are local disks, and that nothing shows
    to be temporary.
    """
    temporary = [point for point in on_demand if point != path and is_within(point, path)]
    points = set()
    for mount in inside:
        is_disk = mount.type in _POOL_TYPES or (mount.source.startswith("/dev/") and not mount.is_network)
        # ZFS mounts a snapshot when it is read, and unmounts it some minutes later.
        is_image = mount.type in _IMAGE_TYPES or "/.zfs/" in mount.point
        if is_disk and not is_image and not any(is_within(mount.point, point) for point in temporary):
            points.add(escaped(mount.point))
    return tuple(sorted(points))


def _outside_of(path: str, real: str) -> list[str]:
    """Returns the directories above ``path`` that its symbolic links lead out of. ``real`` is the resolved
    path.
    """
    parents = map(str, Path(path).parents) if real != path else ()
    return [above for above in parents if not is_within(real, os.path.realpath(above))]


def _why_unreachable(path: str) -> str:
    """Returns which symbolic link or file is in the way of the path, as a phrase that follows "it", or an empty
    string.
    """
    for above in reversed(Path(path).parents):
        mode = _own_mode(above)
        if stat.S_ISLNK(mode):
            return f"is below the symbolic link {above}"
        if mode and not stat.S_ISDIR(mode):
            return f"is below {above}, which is not a directory"
    return "is a symbolic link" if stat.S_ISLNK(_own_mode(Path(path))) else ""


def _not_mounted(path: str, entry: MountEntry) -> str:
    """Returns how the path relates to an entry of fstab that is not mounted, as a phrase that follows "it"."""
    if entry.point == path:
        return "is listed in fstab, but not mounted"
    relation = "is below" if is_within(path, entry.point) else "contains"
    return f"{relation} {entry.point}, which is listed in fstab, but not mounted"


def _hides_data(entry: MountEntry, path: str, state: PathState) -> bool:
    """Returns whether some of the path's data is likely to be on the file system of ``entry``, which is in fstab
    but not mounted.
    """
    if is_within(path, entry.point):
        return state is not PathState.DATA
    return not entry.is_network and "noauto" not in entry.options


def _why_irreplaceable(found: PathProbe, holder: MountEntry, inside: Sequence[MountEntry]) -> str:
    """Returns why the mounts at, above or inside the path keep its data from being replaced, such as a mount
    inside the path or a read-only file system. The result is a phrase that follows "it", or empty if the mounts
    are no obstacle. ``holder`` is the mount that has the path, and ``inside`` are the mounts below the path.
    """
    if inside:
        return f"contains the mount point {inside[0].point}"
    if holder.point == found.real and not stat.S_ISDIR(found.mode):
        return "is a mount point, but not a directory"
    if holder.point == found.real and found.kept_mode and not stat.S_ISDIR(found.kept_mode):
        return f"contains {KEPT_DIRECTORY}, which is not a directory"
    return "is on a read-only file system" if "ro" in holder.options else ""

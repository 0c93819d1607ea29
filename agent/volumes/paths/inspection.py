"""Finds out what this host has at a path, and whether the swarm may read or write there. Its calls block."""

import os
import pwd
import stat
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from pyswarm.common.docker.host_paths import why_left_out
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.system.mount_table import FSTAB, MOUNTINFO, MountEntry, read_fstab, read_mounts
from pyswarm.common.text import escaped
from pyswarm.common.types.hosts import PathInfo, PathState

#: Begins the name of the directory in which new data waits until it is complete.
STAGING_PREFIX = ".pyswarm-incoming-"
#: A new ext4 file system has this directory.
LOST_AND_FOUND = "lost+found"
_NO_LOGIN = ("nologin", "false")


class Files(NamedTuple):
    """The files of a volume or a path. ``excluded`` are the network file systems that are mounted among them."""

    path: Path
    is_file: bool = False
    excluded: tuple[Path, ...] = ()
    #: Containers may have them by a bind mount, too.
    is_host_path: bool = False


class Seen(NamedTuple):
    """A path at one moment. ``files`` is where its links lead."""

    info: PathInfo
    files: Files
    #: Why its files may not be all that belong there, as a phrase that follows "it".
    gap: str = ""

    @property
    def is_mount_point(self) -> bool:
        """Whether a file system begins there."""
        return self.info.mount_point == str(self.files.path)

    def why_missing(self, mount_point: str) -> str:
        """Why this is not the data that was recorded on ``mount_point``, which is empty if that is not known."""
        if mount_point not in ("", self.info.mount_point):
            return f"is no longer on the file system at {mount_point}"
        return self.gap or ("is missing" if self.info.state is PathState.MISSING else "")


@dataclass(frozen=True, kw_only=True)
class Inspector:
    """``own`` returns the directories of the engine and of pyswarm, and ``rule`` is ``why_left_out``."""

    own: Callable[[], Iterable[str]] = tuple
    rule: Callable[[str, Iterable[str], Iterable[str]], str] = why_left_out
    mountinfo: Path = MOUNTINFO
    fstab: Path = FSTAB

    def look(self, path: str) -> Seen:
        """``free_bytes`` is left at 0."""
        real = os.path.realpath(path)
        # Before the table is read, as it makes an automounter mount.
        state, mode = _state_and_mode(real)
        mounts = self._mounts()
        holder = _holder(real, mounts)
        inside = [mount for mount in mounts if mount.point != real and is_within(mount.point, real)]
        absent = self._unmounted(real, mounts)
        left_out = self._why_left_out(path, real, mode, holder)
        refusal = (
            left_out
            or _why_unreachable(path)
            or next((_not_mounted(real, entry) for entry in absent), "")
            or _why_fixed(real, state, holder, inside)
        )
        info = PathInfo(
            state=state,
            is_file=stat.S_ISREG(mode),
            mount_point=escaped(holder.point),
            share=escaped(holder.source) if holder.is_network else "",
            left_out=escaped(left_out),
            refusal=escaped(refusal),
            outside_of=tuple(escaped(above) for above in _outside_of(path, real)),
        )
        shares = tuple(Path(mount.point) for mount in inside if mount.is_network)
        gap = next((_not_mounted(real, entry) for entry in absent if _hides_data(entry, real, state)), "")
        return Seen(info, Files(Path(real), info.is_file, shares, is_host_path=True), escaped(gap))

    def guess(self, path: str) -> Seen:
        """What can be said of a path whose file system does not answer."""
        holder = _holder(path, self._mounts())
        info = PathInfo(
            state=PathState.DATA,
            mount_point=escaped(holder.point),
            share=escaped(holder.source) if holder.is_network else "",
            refusal="does not answer",
        )
        return Seen(info, Files(Path(path)), info.refusal)

    def _mounts(self) -> list[MountEntry]:
        return [mount for mount in read_mounts(self.mountinfo) if mount.type != "autofs"]

    def _unmounted(self, real: str, mounts: Sequence[MountEntry]) -> list[MountEntry]:
        """The entries of fstab above and below the path that are not mounted."""
        points = {"/", *(mount.point for mount in mounts)}
        entries = (entry for entry in read_fstab(self.fstab) if entry.point not in points)
        resolved = (entry._replace(point=os.path.realpath(entry.point)) for entry in entries)
        return [
            entry
            for entry in resolved
            if entry.point not in points and (is_within(real, entry.point) or is_within(entry.point, real))
        ]

    def _why_left_out(self, path: str, real: str, mode: int, holder: MountEntry) -> str:
        own = [os.path.realpath(directory) for directory in self.own() if directory]
        accounts = (each for each in pwd.getpwall() if os.path.basename(each.pw_shell) not in _NO_LOGIN)
        homes = [each.pw_dir for each in accounts if each.pw_dir.startswith("/") and each.pw_dir != "/"]
        if reason := self.rule(path, own, homes):
            return reason
        if reason := self.rule(real, own, homes):
            return f"leads to {real}, which {reason}"
        if mode and not (stat.S_ISDIR(mode) or stat.S_ISREG(mode)):
            return "is a socket" if stat.S_ISSOCK(mode) else "is a device or a pipe"
        return "is in memory" if holder.type in ("tmpfs", "ramfs") else ""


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
        return all(
            entry.is_dir(follow_symlinks=False)
            and (entry.name.startswith(STAGING_PREFIX) or (entry.name == LOST_AND_FOUND and not os.listdir(entry)))
            for entry in entries
        )


def _holder(path: str, mounts: Sequence[MountEntry]) -> MountEntry:
    """The mount that has the path. Of several at one point, the latest hides the others."""
    above = (mount for mount in reversed(mounts) if is_within(path, mount.point))
    return max(above, key=lambda mount: len(mount.point), default=MountEntry("/", "", ""))


def _outside_of(path: str, real: str) -> list[str]:
    parents = map(str, Path(path).parents) if real != path else ()
    return [above for above in parents if not is_within(real, os.path.realpath(above))]


def _why_unreachable(path: str) -> str:
    for each in (*reversed(Path(path).parents), Path(path)):
        with suppress(OSError):
            mode = each.lstat().st_mode
            if stat.S_ISLNK(mode):
                return "is a symbolic link" if each == Path(path) else f"is below the symbolic link {each}"
            if each != Path(path) and not stat.S_ISDIR(mode):
                return f"is below {each}, which is not a directory"
    return ""


def _not_mounted(path: str, entry: MountEntry) -> str:
    if entry.point == path:
        return "is listed in fstab, but not mounted"
    relation = "is below" if is_within(path, entry.point) else "contains"
    return f"{relation} {entry.point}, which is listed in fstab, but not mounted"


def _hides_data(entry: MountEntry, path: str, state: PathState) -> bool:
    """Whether data of the path is likely to be on the file system of an entry that is not mounted."""
    if is_within(path, entry.point):
        return state is not PathState.DATA
    return not entry.is_network and "noauto" not in entry.options


def _why_fixed(path: str, state: PathState, holder: MountEntry, inside: Sequence[MountEntry]) -> str:
    """Why no other data can take the path's place."""
    if inside:
        return f"contains the mount point {inside[0].point}"
    if holder.point == path and (state is PathState.DATA or not os.path.isdir(path)):
        return "is a mount point that is not empty"
    return "is on a read-only file system" if "ro" in holder.options else ""

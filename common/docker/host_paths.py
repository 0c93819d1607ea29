"""Decides which paths of a host the swarm may back up and restore like volumes. Pure.

A restore writes as root what another node has sent. So the usual places of what a host runs or trusts are left
out, or a worker's backup would be a way into a manager. This module leaves a path out if it:

- is not absolute and normalized, has control characters, is a template, or is named like a socket (``*.sock`` or
  ``*.socket``);
- is, lies in or contains a known directory of the system, of Docker Engine or of pyswarm;
- is or contains a home directory;
- is or lies in a hidden entry, or ``bin``, at the top of a home directory.
"""

import posixpath
from collections.abc import Iterable
from pathlib import PurePosixPath

from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.text import has_control_characters

_WITHOUT_DATA = ("/dev", "/proc", "/run", "/sys", "/var/run", "/etc/localtime", "/etc/timezone", "/lib/modules")
_SOCKET_SUFFIXES = (".sock", ".socket")
#: The names of the system's directories, by their parent directory.
_SYSTEM_NAMES = {
    "": "bin boot dev efi etc lib lib32 lib64 libx32 nix proc run sbin snap sys tmp usr",
    "/var": "backups cache crash db lock log mail run snap spool tmp usrlocal",
    "/var/lib": "AccountsService NetworkManager alternatives apt cloud dbus dhcp dkms dnf dpkg extensions "
    "extrausers flatpak initramfs-tools kubelet machines misc nfs pacman pam polkit-1 portables private rpm "
    "selinux snapd sss sudo systemd ucf",
}
_SYSTEM = tuple(f"{parent}/{name}" for parent, names in _SYSTEM_NAMES.items() for name in names.split())
_ENGINE = ("/var/lib/docker", "/var/lib/containerd", "/opt/containerd", "/opt/cni")
_PYSWARM = ("/var/lib/pyswarm", "/var/lib/pyswarm-volumes", "/opt/pyswarm")
_HOMES = ("/root", "/var/roothome")
_PARENTS_OF_HOMES = ("/home", "/var/home")


def why_left_out(source: str, own: Iterable[str] = (), homes: Iterable[str] = ()) -> str:
    """Returns why a host's path, judged by its name alone, must not be backed up and restored like a volume. The
    reason is a phrase that follows "it", such as "belongs to the system". Returns "" if the name is allowed.

    A caller on the host itself adds what only the host knows: ``own`` are the directories of its Docker Engine and
    of pyswarm, and ``homes`` are the home directories of its users.
    """
    if not source.startswith("/") or source.startswith("//") or source != posixpath.normpath(source):
        return "is not an absolute path in its shortest form"
    if has_control_characters(source):
        return "has control characters"
    if "{{" in source:
        return "is a template"
    path = PurePosixPath(source)
    if path.suffix in _SOCKET_SUFFIXES:
        return "is a socket"
    for owner, directories in (
        ("the system", _SYSTEM),
        ("Docker Engine", _ENGINE),
        ("pyswarm", _PYSWARM),
        ("Docker Engine or pyswarm", [str(PurePosixPath(directory)) for directory in own]),
    ):
        # The leader asks this for every mount, and pathlib would take a millisecond for these comparisons.
        for directory in directories:
            if is_within(source, directory):
                return f"belongs to {owner}"
            if is_within(directory, source):
                return f"contains directories of {owner}"
    return _why_part_of_a_home(path, (*_HOMES, *homes))


def may_hold_data(source: str) -> bool:
    """Returns whether a host's path may have a user's data, whether or not the swarm can back it up. The result is
    False only for paths that end in ``.sock`` or ``.socket``, and for those in a short list of system paths, such
    as ``/proc`` and ``/etc/localtime``, or below these.
    """
    path = PurePosixPath(source)
    return path.suffix not in _SOCKET_SUFFIXES and not any(map(path.is_relative_to, _WITHOUT_DATA))


def _why_part_of_a_home(path: PurePosixPath, known: Iterable[str]) -> str:
    """Returns why a host's path is excluded from backups because of a home directory, such as "is a home
    directory", or "". It is excluded if it is or contains a home directory, or lies in a hidden entry or ``bin``
    at the top of one.

    ``known`` are home directories besides those below ``/home`` and ``/var/home``.
    """
    if str(path) in _PARENTS_OF_HOMES:
        return "contains home directories"
    usual = [above for above in (path, *path.parents) if str(above.parent) in _PARENTS_OF_HOMES]
    for home in (*usual, *map(PurePosixPath, known)):
        if path == home:
            return "is a home directory"
        if home.is_relative_to(path):
            return "contains home directories"
        if path.is_relative_to(home):
            entry = path.relative_to(home).parts[0]
            # A login shell puts ~/bin first in its PATH.
            if entry.startswith(".") or entry == "bin":
                return "holds settings or programs of a user's account"
    return ""

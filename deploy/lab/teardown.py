"""Removes a lab by what is recorded and by its names, so that an interrupted `up` or `down` is cleaned up too."""

import ctypes
import os
import re
import shutil
import signal
from collections.abc import Iterable, Sequence
from pathlib import Path

from . import disk, network, state
from .errors import LabError
from .names import Lab, LabHost
from .processes import lab_processes, recorded_pid, send, wait_until

TERM_LIMIT_S = 5.0
KILL_LIMIT_S = 10.0
_MNT_DETACH = 2
_SHIMS = "containerd/state/io.containerd.runtime.v2.task/*/*/address"
_libc = ctypes.CDLL(None, use_errno=True)


def down(lab: Lab) -> None:
    """Stops and removes everything of the lab. Called with the lab locked."""
    owns_folder = state.owns_folder(lab)  # refuses a foreign folder before anything is stopped
    hosts = _possible_hosts(lab)
    _stop(hosts, "pyswarmd", signal.SIGTERM, TERM_LIMIT_S)
    # containerd ends before the shims: if it sees them end, it forgets where their sockets were.
    _stop(hosts, "containerd", signal.SIGKILL, KILL_LIMIT_S)
    _kill_processes(lab.owned, network.namespaces(lab))
    shims = _shim_sockets(lab.datadir.glob(f"h*/{_SHIMS}"))
    _unmount(lab.datadir)
    network.remove_namespaces(lab)
    _remove_cgroups(lab.owned)
    for socket in shims:
        socket.unlink(missing_ok=True)
    if owns_folder:
        # The marker is removed last, so that the folder is still known as the lab's after an interruption.
        for entry in lab.datadir.iterdir():
            if entry != lab.marker:
                _remove(entry)
        lab.marker.unlink(missing_ok=True)
        lab.datadir.rmdir()
    state.release(lab)


def power_off(hosts: Sequence[LabHost]) -> None:
    """Cuts the power of hosts at one moment: all that is not on their disks is gone. ``up`` starts them again."""
    # Frozen first, so that no process outlives another host or reacts to the errors of its disk.
    owned = re.compile("|".join(re.escape(host.kernel_name) for host in hosts))
    for pid in lab_processes(owned, [host.netns for host in hosts]):
        send(pid, signal.SIGSTOP)
    try:
        for host in hosts:
            disk.shut_down(host)
    finally:
        for host in hosts:
            _remove_volatile_state(host)


def _remove_volatile_state(host: LabHost) -> None:
    network.remove_link(host)  # first, so that other hosts do not see the connections end
    _stop([host], "containerd", signal.SIGKILL, KILL_LIMIT_S)  # before the shims, as in ``down``
    owned = re.compile(re.escape(host.kernel_name))
    _kill_processes(owned, [host.netns])
    shims = _shim_sockets(host.folder.glob(_SHIMS))
    for folder in (host.folder, host.run_dir):
        _unmount(folder)
    network.remove_namespace(host.netns)
    network.remove_namespace(host.router_netns)
    _remove_cgroups(owned)
    for socket in shims:
        socket.unlink(missing_ok=True)
    host.mount_namespace.unlink(missing_ok=True)
    # All that a host has below /run.
    for entry in (host.uts, host.folder / "exec", host.folder / "containerd" / "state", host.run_dir):
        if entry.exists():
            _remove(entry)


def _remove(entry: Path) -> None:
    if entry.is_dir() and not entry.is_symlink():
        shutil.rmtree(entry)
    else:
        entry.unlink()


def _stop(hosts: Sequence[LabHost], program: str, number: signal.Signals, limit_s: float) -> None:
    """Sends a signal to a program on these hosts, and waits up to ``limit_s`` for it to end. A process that
    SIGSTOP has stopped is continued, so that it can end.
    """
    for pid in [pid for host in hosts if (pid := recorded_pid(host, program))]:
        send(pid, number)
        send(pid, signal.SIGCONT)
    wait_until(lambda: not any(recorded_pid(host, program) for host in hosts), limit_s)


def _possible_hosts(lab: Lab) -> list[LabHost]:
    """Returns the hosts that have a namespace, whatever is recorded."""
    numbers = {int(number) for path in network.namespaces(lab) if (number := path.name.partition("-h")[2])}
    return [lab.host(number) for number in sorted(numbers)]


def _kill_processes(owned: re.Pattern[str], namespaces: Sequence[Path]) -> None:
    """Kills containers, shims and engines, again and again until none is left, as they start others meanwhile."""

    def none_left() -> bool:
        pids = lab_processes(owned, namespaces)
        for pid in pids:
            send(pid, signal.SIGKILL)
        return not pids

    if not wait_until(none_left, KILL_LIMIT_S):
        pids = " ".join(str(pid) for pid in lab_processes(owned, namespaces))
        raise LabError(f"processes of the lab do not end: {pids}")


def _shim_sockets(addresses: Iterable[Path]) -> list[Path]:
    """Returns the sockets that the ``address`` files of containerd's shims name. The sockets are below
    /run/containerd, whatever containerd's folders are.
    """
    found: list[Path] = []
    for address in addresses:
        try:
            path = address.read_text().strip().removeprefix("unix://")
        except OSError:
            continue
        if re.fullmatch(r"/run/containerd/s/[0-9a-f]{64}", path):
            found.append(Path(path))
    return found


def _mount_points(below: Path) -> list[str]:
    """Returns the mount points below a folder, the latest first."""
    points: list[str] = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        point = re.sub(r"\\([0-7]{3})", lambda octal: chr(int(octal[1], 8)), line.split(" ")[4])
        if point.startswith(f"{below}/"):
            points.append(point)
    return points[::-1]


def _unmount(below: Path) -> None:
    for point in _mount_points(Path(os.path.realpath(below))):
        if _libc.umount2(os.fsencode(point), 0) != 0:
            _libc.umount2(os.fsencode(point), _MNT_DETACH)
    left = _mount_points(Path(os.path.realpath(below)))
    if left:
        raise LabError(f"cannot unmount {left[0]}")


def _cgroup_roots() -> list[Path]:
    """Returns where cgroup hierarchies are mounted: one for v2, one per controller for v1, or both."""
    roots: list[Path] = []
    for line in Path("/proc/self/mountinfo").read_text().splitlines():
        fields = line.split(" ")
        if fields[fields.index("-") + 1] in ("cgroup", "cgroup2"):
            roots.append(Path(fields[4]))
    return roots


def cgroups(owned: re.Pattern[str]) -> list[Path]:
    """Returns the top-level cgroups in every hierarchy whose names match."""
    return [
        entry
        for root in _cgroup_roots()
        if root.is_dir()
        for entry in root.iterdir()
        if owned.fullmatch(entry.name) and entry.is_dir()
    ]


def _remove_cgroups(owned: re.Pattern[str]) -> None:
    """Removes the cgroups, which is possible a moment after their last processes have ended."""

    def all_removed() -> bool:
        for top in cgroups(owned):
            for folder, _, _ in os.walk(top, topdown=False):
                try:
                    os.rmdir(folder)
                except OSError:
                    break
        return not cgroups(owned)

    if not wait_until(all_removed, KILL_LIMIT_S):
        raise LabError(f"cannot remove the cgroup {cgroups(owned)[0]}")

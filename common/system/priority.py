"""Starts the daemon's helper programs without the priority that the daemon's systemd unit has over containers."""

from collections.abc import Iterable, Iterator
from pathlib import Path

from pyswarm.common.system.cgroups import cgroups_of

_DAEMON_UNIT = "pyswarmd.service"
_JOBS_CGROUP = "system.slice/pyswarm-jobs.service"
_LARGE_JOBS_CGROUP = "pyswarm-large-jobs.service"
#: In each of these files, 0 stands for the process that writes it, or for no protection from the OOM killer.
_WRITE_ZERO = '{ echo 0 >"$0"; } 2>/dev/null; exec "$@"'


def without_priority(root: Path = Path("/")) -> list[str]:
    """Returns the words to put before a command so that it runs without the priority over containers that the
    daemon's systemd unit has: in the cgroup of ``pyswarm-jobs.service``, and without protection from the OOM
    killer.

    The result is empty outside the daemon's unit, and if that cgroup does not exist. The process moves itself
    before the program starts, so none of its children stays behind.
    """
    cgroups = list(_procs_files(root, _JOBS_CGROUP))
    if not cgroups:
        return []
    return _writing_zero([*cgroups, root / "proc/self/oom_score_adj"])


def lowest_priority(root: Path = Path("/")) -> list[str]:
    """Returns the words to put before a command so that it yields the processor and the disk to containers. They
    must come after those of ``without_priority``.

    ``nice`` acts only within a cgroup, so under systemd the process also moves to ``pyswarm-large-jobs.service``.
    """
    moving = _writing_zero(_procs_files(root, _LARGE_JOBS_CGROUP))
    return [*moving, "nice", "-n", "19", "ionice", "--ignore", "--class=idle"]


def _writing_zero(files: Iterable[Path]) -> list[str]:
    words = []
    for file in files:
        words += ["sh", "-c", _WRITE_ZERO, str(file)]
    return words


def _procs_files(root: Path, cgroup: str) -> Iterator[Path]:
    """Yields the ``cgroup.procs`` file of a cgroup for each hierarchy in which this process belongs to the
    daemon's unit.

    Version 2 has one hierarchy, which names no controller, and version 1 has several.
    """
    for controllers, path in cgroups_of(root / "proc/self"):
        procs = root / "sys/fs/cgroup" / controllers / cgroup / "cgroup.procs"
        if Path(path).name == _DAEMON_UNIT and procs.exists():
            yield procs

"""Keeps the priority that the daemon's unit has over containers from its programs that work on their data."""

from collections.abc import Iterator
from pathlib import Path

_DAEMON_UNIT = "pyswarmd.service"
_JOBS_CGROUP = "system.slice/pyswarm-jobs.service"
#: In each of these files, 0 stands for the process that writes it, or for no protection from the OOM killer.
_WRITE_ZERO = '{ echo 0 >"$0"; } 2>/dev/null; exec "$@"'


def without_priority(root: Path = Path("/")) -> list[str]:
    """What precedes a command so that it runs in ``pyswarm-jobs.service``; nothing outside the daemon's unit.

    The program moves itself, so nothing that it starts stays behind.
    """
    cgroups = list(_jobs_cgroups(root))
    files = [*cgroups, root / "proc/self/oom_score_adj"] if cgroups else []
    return [word for file in files for word in ("sh", "-c", _WRITE_ZERO, str(file))]


def _jobs_cgroups(root: Path) -> Iterator[Path]:
    """Version 2 has one hierarchy, which names no controller, and version 1 has several."""
    for line in (root / "proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        procs = root / "sys/fs/cgroup" / controllers / _JOBS_CGROUP / "cgroup.procs"
        if Path(path).name == _DAEMON_UNIT and procs.exists():
            yield procs

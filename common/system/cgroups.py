"""Finds the control groups of a process. See cgroups(7)."""

import os
import re
from pathlib import Path
from typing import NamedTuple

#: A container that manages its own cgroups may give them any name without a line break.
_LINE = re.compile(rb"^[0-9]+:([^:\n\0]*):(/[^\n\0]*)$", re.MULTILINE)


class CgroupPath(NamedTuple):
    """The cgroup of a process in one hierarchy. ``controllers`` has commas between the names of the hierarchy's
    controllers, and is empty in cgroup v2.
    """

    controllers: str
    path: str


def cgroups_of(process_dir: Path) -> list[CgroupPath]:
    """Returns the cgroups of the process with this directory in ``/proc``. Blocking. Raises OSError."""
    return parse_cgroups((process_dir / "cgroup").read_bytes())


def parse_cgroups(content: bytes) -> list[CgroupPath]:
    """Returns the cgroups in the content of ``/proc/PID/cgroup``. Lines of another form are left out."""
    return [CgroupPath(*map(os.fsdecode, fields)) for fields in _LINE.findall(content)]


def is_in_container(pid: int, container_id: str) -> bool:
    """Returns whether the process is in the cgroup of this container. An engine in another PID namespace reports
    PIDs that mean other processes here. Blocking. Raises OSError.
    """
    return any(container_id in cgroup.path for cgroup in cgroups_of(Path(f"/proc/{pid}")))

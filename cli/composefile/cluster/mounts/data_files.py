"""Decides which of the files that a Compose project bind-mounts from the client are data, and become volumes.

A file that no service may write to is never data. For a file with a mount that lacks ``:ro``, the first rule that
applies decides:

1. A file that has a volume is data, whatever the client has at its path now.
2. A file that the swarm has in another form is not data: as a secret of a service that mounts it, or in the volume
   of a directory around it.
3. A file is not data if a service with several replicas may write to it, or if a service on several hosts mounts
   it.
4. No file is data while a host runs the previous release, which cannot mount it with an engine before version 26.
5. A file is data if it is empty, as ``acme.json`` is at first, or if it is a SQLite database.

SQLite in WAL mode keeps its latest commits in a log beside the database, which would be lost with each container.
So the volume also has that log and its index, and both are mounted beside the file. SQLite ignores them while they
are empty, and does not mind that it cannot delete them. It could not commit with a mounted rollback journal.
"""

import os
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.declared import Declared
from pyswarm.cli.composefile.cluster.mounts.sharing import is_spread
from pyswarm.cli.composefile.cluster.scheduling import replicas
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.composefile.project.model import Project
from pyswarm.common.volumes.derived_names import MAX_VOLUME_NAME_CHARS, derived_name

_SQLITE_HEADER = b"SQLite format 3\0"
#: The suffixes of SQLite's write-ahead log, and of the log's index.
LOG_SUFFIX, INDEX_SUFFIX = "-wal", "-shm"
#: The endings of names that no database has.
_OTHER_ENDINGS = (".conf", ".env", ".ini", ".json", ".log", ".toml", ".txt", ".xml", ".yaml", ".yml")


class DeployedFiles(NamedTuple):
    """What the swarm has of a project's mounted files."""

    #: The names of the volumes that exist, or that a service mounts.
    volumes: frozenset[str] = frozenset()
    #: The paths at which services get secrets, by the names of the services in the swarm.
    secret_targets: Mapping[str, frozenset[str]] = {}
    #: Whether a host runs the previous release.
    has_older_host: bool = False


def file_volume(project: str, portable: str) -> str:
    """Returns the name of the volume for a file such as ``./acme.json``. A directory of that path has another."""
    return derived_name(project, portable, max_chars=MAX_VOLUME_NAME_CHARS, unique="file")


def is_data_file(
    project: Project,
    portable: str,
    mounts: Sequence[tuple[str, Declared]],
    deployed: DeployedFiles,
    outer_volumes: Iterable[str],
) -> bool:
    """Returns whether a path of the client is a file that a volume keeps. ``mounts`` are all mounts of the path,
    each with its service. ``outer_volumes`` are the volumes of the directories around the path.
    """
    path, services = mounts[0][1].mount["source"], project.all_services
    if os.path.isdir(path) or not any(declared.is_writable for _, declared in mounts):
        return False
    if file_volume(project.name, portable) in deployed.volumes:
        return True
    if not deployed.volumes.isdisjoint(outer_volumes):
        return False
    for name, declared in mounts:
        if declared.target in deployed.secret_targets.get(service_name(project.name, name), ()):
            return False
        if is_spread(services[name]) or (declared.is_writable and replicas(services[name]) > 1):
            return False
    return not deployed.has_older_host and _first_bytes(path) in (b"", _SQLITE_HEADER)


def log_suffixes(file_name: str) -> tuple[str, ...]:
    """Returns the suffixes of the files that a volume keeps beside a file that is data. Only the name decides,
    because an empty file may become a database, and the mounts must not depend on the client's copy.
    """
    suffixes = (LOG_SUFFIX, INDEX_SUFFIX)
    return suffixes if file_name and not file_name.endswith((*_OTHER_ENDINGS, *suffixes)) else ()


def _first_bytes(path: str) -> bytes | None:
    """Returns the beginning of a regular file, or None for another path or a file that cannot be read."""
    try:
        if not os.path.isfile(path):
            return None
        if not os.path.getsize(path):
            return b""  # An empty file need not be readable, as when root has made it with the mode 600.
        with open(path, "rb") as file:
            return file.read(len(_SQLITE_HEADER))
    except OSError:
        return None  # Sending the file reports the error.

"""Decides which of the directories and files that a Compose project bind-mounts from the client, the machine on
which the command runs, become volumes in the swarm.
"""

import os
from collections.abc import Iterable, Mapping, Sequence

from pyswarm.cli.composefile.cluster.mounts.data_files import DeployedFiles, file_volume, is_data_file
from pyswarm.cli.composefile.cluster.mounts.declared import Declared
from pyswarm.cli.composefile.cluster.mounts.paths import ClientPaths
from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.composefile.project.model import Project
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.common.docker.recorded_paths import is_below, is_within
from pyswarm.common.volumes.derived_names import MAX_VOLUME_NAME_CHARS, derived_name


def client_path(declared: Declared, paths: ClientPaths) -> str:
    """Returns the absolute source of a bind mount if that path is on the client, the machine on which the command
    runs. That is so if this or another mount of the project writes the path as a relative path or with ``~``, as
    recorded in ``paths.written``. Returns "" for any other mount.
    """
    source: str = declared.mount.get("source", "")
    return source if declared.mount["type"] == "bind" and source in paths.written else ""


def is_directory(path: str) -> bool:
    """Returns whether the path is a directory or does not exist. Compose creates a missing path as a directory."""
    return os.path.isdir(path) or not os.path.exists(path)


def missing(project: Project, declared: Declared) -> ComposeError | None:
    """Returns the error for a bind mount whose source does not exist on the client, and may not be created. None
    if the source exists or may be created.
    """
    if declared.mount.get("bind", {}).get("create_host_path", True) or os.path.exists(declared.mount["source"]):
        return None
    message = f"bind source path does not exist: {declared.mount['source']}"
    return project.error(*declared.keys[:-1], int(declared.keys[-1]), message=message)


def directories(
    project: Project, paths: ClientPaths, mounts: Iterable[tuple[str, Declared]], deployed: DeployedFiles
) -> dict[str, Directory]:
    """Returns, by absolute path, the directories and files that become volumes, among those that services mount
    from the client (the machine on which the command runs). These are the directories that any service can write
    to, also through a mount of a directory above, and the files that are data. Each of ``mounts`` comes with its
    service.

    A nested directory is a volume of its own, because Docker Engine before version 26 cannot mount a part of a
    volume. Raises InvalidValue if a symbolic link gives such a directory or file two paths.
    """
    by_path: dict[str, list[tuple[str, Declared]]] = {}
    for name, declared in mounts:
        if path := client_path(declared, paths):
            by_path.setdefault(path, []).append((name, declared))
    files = _data_files(project, paths, by_path, deployed)
    candidates = [
        (path, declared)
        for path in by_path
        if is_directory(path) or path in files
        for _, declared in by_path[path]
    ]
    writable = {path for path, declared in candidates if declared.is_writable}
    volume_paths = sorted({path for path, _ in candidates if any(is_within(path, outer) for outer in writable)})
    by_real_path = {os.path.realpath(path): path for path in volume_paths}
    for path, declared in candidates:
        if (same := by_real_path.get(os.path.realpath(path), path)) != path:
            raise declared.error(
                f"{paths.portable(path)} and {paths.portable(same)} are one "
                f"{'file' if path in files else 'directory'}, through a symbolic link: "
                "use one of the two paths everywhere"
            )
    errors = {path: error for path, declared in candidates if (error := missing(project, declared))}
    found = {}
    for path in volume_paths:
        portable, below = paths.portable(path), [inner for inner in volume_paths if is_below(inner, path)]
        found[path] = Directory(
            path,
            portable,
            file_volume(project.name, portable) if path in files else _directory_volume(project, portable),
            tuple(os.path.relpath(inner, path) for inner in below),
            errors.get(path),
            os.path.basename(path) if path in files else "",
            tuple(os.path.relpath(inner, path) for inner in below if inner in files),
        )
    return found


def _data_files(
    project: Project,
    paths: ClientPaths,
    by_path: Mapping[str, Sequence[tuple[str, Declared]]],
    deployed: DeployedFiles,
) -> set[str]:
    """Returns those of the client's mounted paths that are files with data."""
    files = set()
    for path, mounts in by_path.items():
        outer = (_directory_volume(project, paths.portable(other)) for other in by_path if is_below(path, other))
        if is_data_file(project, paths.portable(path), mounts, deployed, outer):
            files.add(path)
    return files


def _directory_volume(project: Project, portable: str) -> str:
    return derived_name(project.name, portable, max_chars=MAX_VOLUME_NAME_CHARS)

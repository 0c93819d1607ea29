"""Computes where a task's secrets and configs are in its directory on this host, and where the container sees
them. Pure.
"""

from collections.abc import Collection

import msgspec

from pyswarm.common.docker.file_limits import SECRETS_FOLDER
from pyswarm.common.docker.secret_archives import ROOT, archive_of
from pyswarm.common.docker.secrets_configs import FileKey, file_uses
from pyswarm.common.types import ContainerSpec

_SECRETS = "secrets"
_SINGLE = "single"
_ARCHIVES = "archives"


class PlacedFile(msgspec.Struct, frozen=True):
    """The location, owner and mode of one secret or config of a task.

    ``path`` is relative to the task's directory on the host, and ``target`` is the path in the container. ``key``
    is the kind (``secret`` or ``config``) and the ID of the object, and ``name`` is its name.
    """

    path: str
    target: str
    key: FileKey
    name: str
    uid: int
    gid: int
    mode: int


class PlacedArchive(msgspec.Struct, frozen=True):
    """An archive of files that is stored in pieces, each of which is a secret (``parts``). It is unpacked into
    ``directory``, below the task's directory on the host, and mounted at ``target`` in the container.
    """

    directory: str
    target: str
    parts: tuple[PlacedFile, ...]

    @property
    def path(self) -> str:
        """The path of the unpacked content that is mounted at ``target``, relative to the task's directory."""
        return f"{self.directory}/{ROOT}"


def with_archives(files: Collection[PlacedFile], targets: Collection[str]) -> list[PlacedFile | PlacedArchive]:
    """Returns a task's secret and config ``files``, with the secrets that are pieces of the same archive grouped
    into one PlacedArchive. ``targets`` are the paths in the container at which the unpacked archives are mounted.
    """
    parts: dict[str, list[PlacedFile]] = {target: [] for target in targets}
    single: list[PlacedFile] = []
    for file in files:
        target = archive_of(file.target)
        if target and target in parts:
            parts[target].append(file)
        else:
            single.append(file)
    archives = (
        PlacedArchive(f"{_ARCHIVES}/{number}", target, tuple(sorted(found, key=lambda part: part.target)))
        for number, (target, found) in enumerate(parts.items())
        if found
    )
    return [*single, *archives]


def placement(spec: ContainerSpec) -> tuple[PlacedFile, ...]:
    """Returns the location of each secret and config of a container.

    As in Docker, each file is mounted by itself, so that /run/secrets stays a directory of the container: it can
    be written to, keeps the image's files, and can have other mounts at it or below it.
    """
    files = []
    for number, use in enumerate(file_uses(spec)):
        below = use.path.removeprefix(f"{SECRETS_FOLDER}/")
        # Containers that release 0.2 created mount the whole of "secrets", and may still have to be started.
        path = f"{_SECRETS}/{below}" if below != use.path else f"{_SINGLE}/{number}"
        owner = int(use.file.uid), int(use.file.gid)
        files.append(PlacedFile(path, use.path, use.key, use.name, *owner, use.file.mode))
    return tuple(files)

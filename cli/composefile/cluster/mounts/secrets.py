"""Turns the files and read-only directories that services mount from the machine on which the command runs into
swarm secrets, so that they reach any host.
"""

import os
import stat
from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.mounts.walk import Found, walk
from pyswarm.cli.composefile.convert.contents import MAX_CONTENTS_BYTES
from pyswarm.cli.composefile.syntax.merge import Config
from pyswarm.common.docker.file_limits import MAX_SECRET_BYTES
from pyswarm.common.docker.secret_archives import ROOT, FileInMemory, check_size, pack, part_target
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.volumes.derived_names import derived_name

#: The longest name for the secrets of a path. A secret's name has up to 64 characters, and the name of an
#: archive's part ends with two more numbers.
_MAX_NAME_CHARS = 58


class Sent(NamedTuple):
    """The swarm secrets that carry one local file or directory to a service, in place of a bind mount.

    ``secrets`` has their contents by name. ``entries`` is the number of files, directories and links in them, and
    ``size_bytes`` their unpacked size. ``file`` is set if the path is a single file that is sent as it is, instead
    of in a tar archive.
    """

    secrets: dict[str, bytes]
    entries: int
    size_bytes: int
    file: FileInMemory | None = None

    def references(self, target: str) -> list[Config]:
        """Returns the entries that a service needs under ``secrets`` to get the file or directory at
        ``target``.
        """
        if (file := self.file) is not None:
            attributes = {"uid": str(file.uid), "gid": str(file.gid), "mode": file.mode & 0o777}
            return [{"source": name, "target": target, **attributes} for name in self.secrets]
        return [{"source": name, "target": part_target(target, at)} for at, name in enumerate(self.secrets)]


class TooLargeToSend(ValueError):
    """The local files that are to be sent to services as swarm secrets exceed the size limit for one service, or
    for a whole project.
    """


class SentPaths:
    """Turns the local files and directories that a project's services mount into swarm secrets, and collects these
    secrets. It reads a path only once for all services that mount it in the same way.
    """

    def __init__(self, project: str) -> None:
        self._project = project
        self._sent: dict[str, Sent] = {}

    def objects(self) -> dict[str, Config]:
        """Returns all collected secrets by name, each as a dict with ``name`` and ``content``, to be added to the
        project's top-level ``secrets``.
        """
        secrets = (item for sent in self._sent.values() for item in sent.secrets.items())
        return {name: {"name": name, "content": content} for name, content in secrets}

    def send(self, path: str, portable: str, mount_points: Mapping[str, int], earlier: list[Sent]) -> Sent:
        """Packs the local file or directory ``path`` into swarm secrets, remembers them for ``objects``, and
        returns them. Nothing is transmitted yet.

        ``portable`` is the path in a form such as ``./conf``, from which the secrets are named. ``mount_points``
        are the names inside the path that other mounts cover, with their file modes. ``earlier`` is what the same
        service gets already, and counts towards its size limit. Raises TooLargeToSend or another ValueError.
        """
        unique = repr(sorted(mount_points.items())) if mount_points else ""
        # The name tells ``up`` whether a service has an empty directory already, or would lose its files.
        if not os.path.exists(path):
            unique += "missing"
        name = derived_name(self._project, portable, max_chars=_MAX_NAME_CHARS, unique=unique)
        try:
            if name not in self._sent:
                self._sent[name] = _secrets(name, _read(path, mount_points))
            together = [*earlier, self._sent[name]]
            check_size(sum(sent.entries for sent in together), sum(sent.size_bytes for sent in together))
        except OSError as exc:
            raise ValueError(f"cannot read {exc.filename or path}: {exc.strerror}") from exc
        except InvalidArgument as exc:
            raise TooLargeToSend(f"{portable} is too large, as {exc}") from exc
        if sum(len(part) for sent in self._sent.values() for part in sent.secrets.values()) > MAX_CONTENTS_BYTES:
            raise TooLargeToSend(f"the project's files exceed the limit of {MAX_CONTENTS_BYTES // 2**20} MiB")
        return self._sent[name]


def _read(top: str, mount_points: Mapping[str, int]) -> list[FileInMemory]:
    """Reads the file or directory ``top`` into entries for an archive. It lists everything first, so that a tree
    which is too large is refused before any of it is read.
    """
    listed: list[Found] = []
    size_bytes = 0
    for found in walk(top, mount_points):
        listed.append(found)
        size_bytes += found.size_bytes
        check_size(len(listed), size_bytes)
    return [FileInMemory(f"{ROOT}/{f.name}".rstrip("/"), *f.owner, f.mode, _content(f)) for f in listed]


def _content(found: Found) -> bytes:
    """Returns a file's bytes or a symbolic link's target, and nothing for other entries."""
    if stat.S_ISLNK(found.mode):
        return os.fsencode(os.readlink(found.path))
    if not found.size_bytes:
        return b""
    with open(found.path, "rb") as file:
        return file.read(found.size_bytes)


def _secrets(name: str, entries: list[FileInMemory]) -> Sent:
    """Returns the swarm secrets that carry these files and directories: one plain secret for a small, non-empty
    file that is not executable, or else a tar archive that is split into one or more secrets.
    """
    top, size_bytes = entries[0], sum(len(entry.data) for entry in entries)
    if 0 < len(top.data) <= MAX_SECRET_BYTES and not top.mode & 0o111:
        return Sent({name: top.data}, 1, size_bytes, top)
    # Services that are not updated still follow their secrets. So the file's own name must not get an archive, and
    # the names of an archive's parts no archive with more or fewer parts.
    parts = pack(entries)
    return Sent({f"{name}.{len(parts)}.{at}": part for at, part in enumerate(parts)}, len(entries), size_bytes)

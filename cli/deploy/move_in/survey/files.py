"""Reads small trees of files from this machine and from a container, in one form, so that they can be compared."""

import io
import os
import stat
import tarfile
from collections.abc import Callable
from contextlib import closing

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.mounts.walk import walk
from pyswarm.cli.deploy.move_in.hosts import NodeEngine
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.common.docker.secret_archives import check_size
from pyswarm.common.errors import InvalidArgument

#: The content of each file and the target of each link, by relative name. A single file has the empty name.
Files = dict[str, bytes]


def local_files(top: str) -> Files | None:
    """Returns the contents of the files and links at or below ``top`` on this machine.

    Returns None if they are missing, cannot be read, or are too many or too large to send to a service.
    """
    files: Files = {}
    size_bytes = 0
    try:
        for count, found in enumerate(walk(top, {}), start=1):
            size_bytes += found.size_bytes
            check_size(count, size_bytes)
            if found.status is None:
                return None
            if stat.S_ISLNK(found.mode):
                files[found.name] = os.fsencode(os.readlink(found.path))
            elif stat.S_ISREG(found.mode):
                with open(found.path, "rb") as file:
                    files[found.name] = file.read()
    except (OSError, ValueError, InvalidArgument):
        return None
    return files


def container_files(client: Client, node_id: str, container_id: str, top: str) -> Files | None:
    """Returns the contents of the files and links at or below ``top`` in a container.

    Returns None if they are missing, cannot be read, or are too many or too large to send to a service. The rest
    of a tree that is too large is not fetched.
    """
    files: Files = {}
    size_bytes = 0
    with closing(client.another()) as own:
        try:
            reply = NodeEngine(own, node_id).stream(f"/containers/{container_id}/archive", path=top)
            stream = _Stream(lambda most_bytes: own.received(lambda: reply.read_some(most_bytes)))
            with tarfile.open(fileobj=io.BufferedReader(stream), mode="r|") as archive:
                for count, member in enumerate(archive, start=1):
                    size_bytes += member.size
                    check_size(count, size_bytes)
                    name = member.name.partition("/")[2]
                    if member.issym():
                        files[name] = os.fsencode(member.linkname)
                    elif member.islnk():
                        files[name] = files.get(member.linkname.partition("/")[2], b"")
                    elif (content := archive.extractfile(member)) is not None:
                        files[name] = content.read()
        except (DaemonError, tarfile.TarError, InvalidArgument):
            return None
    return files


class _Stream(io.RawIOBase):
    """A readable file that gets its bytes from a function."""

    def __init__(self, read: Callable[[int], bytes]) -> None:
        self._read = read

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: "memoryview") -> int:  # type: ignore[override]
        data = self._read(len(buffer))
        buffer[: len(data)] = data
        return len(data)

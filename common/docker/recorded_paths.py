"""How a Compose project tells the managers which paths of a host have its data. Pure."""

import json
import posixpath
from collections.abc import Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.common.docker.volume_drivers import local_options

if TYPE_CHECKING:  # the types take the client long to import
    from pyswarm.common.types.container import Mount

#: On a service of a project. A change of it restarts no task.
PATHS_LABEL = "pyswarm.compose.paths"
#: On the record of a path that is a single file.
FILE_LABEL = "com.pyswarm.file"
#: How many paths the services that stay on one host together may have recorded. One transaction stores them all.
MAX_PATHS = 150


class PathUse(NamedTuple):
    """How a service uses a path. One that is not written only joins a record that contains it."""

    is_written: bool = True
    #: Settings, as in ``common/volumes/settings.py``.
    options: Mapping[str, str] = MappingProxyType({})
    #: The source of the network file system that it is on. Such a path gets no record.
    share: str = ""


def encode_paths(uses: Mapping[str, PathUse]) -> str:
    """The value of ``PATHS_LABEL``."""
    fields = {p: {"written": u.is_written, "options": dict(u.options), "share": u.share} for p, u in uses.items()}
    given = {path: {key: value for key, value in each.items() if value} for path, each in fields.items()}
    return json.dumps(given, sort_keys=True, separators=(",", ":"))


def decode_paths(text: str) -> dict[str, PathUse]:
    """The inverse of ``encode_paths``. Anybody can set a label, so what is malformed names no path."""
    try:
        return {
            path: PathUse(
                each.get("written") is True,
                {name: str(value) for name, value in each.get("options", {}).items()},
                str(each.get("share", "")),
            )
            for path, each in json.loads(text).items()
            if path.startswith("/") and path == normalized(path) and "\0" not in path
        }
    except (ValueError, AttributeError, RecursionError):
        return {}


def normalized(path: str) -> str:
    """One spelling for an absolute path."""
    return posixpath.normpath("/" + path.lstrip("/"))


def is_within(path: str, directory: str) -> bool:
    """Whether the normalized ``path`` is ``directory`` or lies below it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def is_below(path: str, directory: str) -> bool:
    """Returns whether the normalized ``path`` lies below ``directory``, and is not the directory itself."""
    return path != directory and is_within(path, directory)


def source_of(mount: "Mount") -> str:
    """The host's path that a bind mount or a volume with ``o: bind`` shows; empty for any other mount."""
    if mount.type != "bind":
        return bound_path(local_options(mount))
    return normalized(mount.source) if mount.source.startswith("/") else ""


def bound_path(options: Mapping[str, str]) -> str:
    """The host's path that a volume with these options shows; empty unless they have ``o: bind``."""
    device = options.get("device", "")
    return normalized(device) if device.startswith("/") and "bind" in options.get("o", "").split(",") else ""

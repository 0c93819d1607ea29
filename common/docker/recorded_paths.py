"""The label in which a Compose project tells the managers which paths of a host have its data, and functions that
compare such paths. Pure.
"""

import json
import posixpath
from collections.abc import Iterable, Mapping
from functools import lru_cache
from types import MappingProxyType
from typing import TYPE_CHECKING, NamedTuple

from pyswarm.common.docker.volume_drivers import local_options

if TYPE_CHECKING:  # the types take the client long to import
    from pyswarm.common.types.container import Mount

#: On a service of a project: the paths of its host that it uses, as ``encode_paths`` writes them. A change of this
#: label restarts no task.
PATHS_LABEL = "pyswarm.compose.paths"
#: On the record of a path that is a single file.
FILE_LABEL = "com.pyswarm.file"
#: How many paths the services that stay on one host together may have recorded. One transaction stores them all.
MAX_PATHS = 150


class PathUse(NamedTuple):
    """Says how a service uses a directory or file of its host: whether it writes to it, which volume settings
    (such as backups) the path has, and which network file system it is on, if any.
    """

    #: A path that is not written gets no record of its own. It only joins a record that contains it.
    is_written: bool = True
    #: The path's volume settings, as in ``common/volumes/settings.py``.
    options: Mapping[str, str] = MappingProxyType({})
    #: The source of the network file system that the path is on, if any. Such a path gets no record.
    share: str = ""


def encode_paths(uses: Mapping[str, PathUse]) -> str:
    """Returns the JSON value of the service label ``PATHS_LABEL``, which tells the managers which paths of its
    host a service uses, and how. ``uses`` is keyed by path.
    """
    given = {}
    for path, use in uses.items():
        fields = {"written": use.is_written, "options": dict(use.options), "share": use.share}
        given[path] = {key: value for key, value in fields.items() if value}
    return json.dumps(given, sort_keys=True, separators=(",", ":"))


def decode_paths(text: str) -> dict[str, PathUse]:
    """Parses the JSON value of the service label ``PATHS_LABEL``, and returns for each path of the host how the
    service uses it, such as whether it writes there. Anybody can set a label, so a malformed value gives no paths,
    and paths that are not normalized are skipped.
    """
    uses = {}
    try:
        for path, fields in json.loads(text).items():
            if path.startswith("/") and path == normalized(path) and "\0" not in path:
                options = {name: str(value) for name, value in fields.get("options", {}).items()}
                uses[path] = PathUse(fields.get("written") is True, options, str(fields.get("share", "")))
    except (ValueError, AttributeError, RecursionError):
        return {}
    return uses


def normalized(path: str) -> str:
    """Returns the path as an absolute path without ``.``, ``..`` and extra slashes."""
    return posixpath.normpath("/" + path.lstrip("/"))


def is_within(path: str, directory: str) -> bool:
    """Returns whether the normalized ``path`` is ``directory`` or lies below it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")


def is_below(path: str, directory: str) -> bool:
    """Returns whether the normalized ``path`` lies below ``directory``, and is not the directory itself."""
    return path != directory and is_within(path, directory)


def source_of(mount: "Mount") -> str:
    """Returns the host's path behind a bind mount or a volume with ``o: bind``. Returns "" for any other mount,
    and if the path is not absolute.
    """
    if mount.type != "bind":
        return bound_path(local_options(mount))
    return normalized(mount.source) if mount.source.startswith("/") else ""


def bound_path(options: Mapping[str, str]) -> str:
    """Returns the host's path behind a volume with these driver options, or "" unless they have ``o: bind`` and an
    absolute ``device``.
    """
    device = options.get("device", "")
    return normalized(device) if device.startswith("/") and "bind" in options.get("o", "").split(",") else ""


@lru_cache(maxsize=1024)
def shares_in(label: str) -> tuple[tuple[str, str], ...]:
    """Returns the host paths that are on a network file system, each with the source of that file system, such as
    ``nas:/export``. ``label`` is the value of a service's ``PATHS_LABEL``, in which ``compose up`` lists the host
    paths that the service uses.
    """
    return tuple((path, use.share) for path, use in sorted(decode_paths(label).items()) if use.share)


def innermost(records: Iterable[str], path: str) -> str:
    """Returns the one among the paths ``records`` that is ``path`` itself or the closest directory above it. Empty
    if none of them contains ``path``.
    """
    return max((record for record in records if path and is_within(path, record)), key=len, default="")

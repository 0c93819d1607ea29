"""Spells the client's paths portably, and derives the names of volumes and secrets from them. Pure.

Stored volumes are found by these names, so they must never change.
"""

import hashlib
import os
import re
from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.common.docker.recorded_paths import is_within


class ClientPaths(NamedTuple):
    """Converts between the client's absolute paths and their portable spelling, such as ``./data`` or ``~/data``.

    ``directory`` is the project's directory, and ``home`` the user's. ``written`` is ``Project.written_binds``.
    """

    directory: str
    home: str
    written: Mapping[str, str]

    def portable(self, path: str) -> str:
        """Returns the spelling of a client's path that stays the same in another clone of the project: relative to
        the project's directory, or to ``~``.
        """
        if self.written[path].startswith("~") and not is_within(path, self.directory):
            return f"~/{os.path.relpath(path, self.home)}"
        relative = os.path.relpath(path, self.directory)
        return relative if relative.partition("/")[0] in (".", "..") else f"./{relative}"

    def absolute(self, portable: str) -> str:
        """Returns the absolute path on this machine for a portable spelling such as ``./data`` or ``~/data``."""
        start, rest = (self.home, portable[2:]) if portable.startswith("~/") else (self.directory, portable)
        return os.path.normpath(os.path.join(start, rest))


def derived_name(project: str, text: str, *, max_chars: int, unique: str = "") -> str:
    """Returns a name such as ``shop_data-1a2b3c4d`` for a volume or secret, made from the project's name and
    ``text``.

    The digest at its end keeps it apart from the names that users choose, and from the names for similar texts or
    for another ``unique``.
    """
    digest = hashlib.sha256(os.fsencode(f"{project}\0{text}\0{unique}")).hexdigest()[:8]
    words = "-".join(re.findall(r"[a-zA-Z0-9_][a-zA-Z0-9_.]*", text)) or "project"
    return f"{project}_{words}"[: max_chars - len(digest) - 1] + f"-{digest}"

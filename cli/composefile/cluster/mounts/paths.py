"""Writes paths of the machine on which the command runs in a form that is the same in every clone of a project,
such as ``./data``, and derives the names of volumes and secrets from them. Pure.

Existing volumes are found by these names, so the way in which they are derived must never change.
"""

import hashlib
import os
import re
from collections.abc import Mapping
from typing import NamedTuple

from pyswarm.common.docker.recorded_paths import is_within


class ClientPaths(NamedTuple):
    """Converts between absolute paths of the machine on which the command runs and their portable spelling, such
    as ``./data`` or ``~/data``.

    ``directory`` is the Compose project's directory, and ``home`` the user's home directory. ``written`` maps the
    absolute sources of bind mounts to the relative or ``~`` form in which the Compose files write them.
    """

    directory: str
    home: str
    written: Mapping[str, str]

    def portable(self, path: str) -> str:
        """Returns a spelling of a bind mount's absolute source that stays the same in another clone of the
        project. It is relative to ``~`` if the Compose file writes it so and it lies outside the project's
        directory, and otherwise relative to that directory.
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

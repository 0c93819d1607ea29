"""Writes paths of the machine on which the command runs in a form that is the same in every clone of a project,
such as ``./data``. Pure.

Existing volumes are found by names that are derived from this form, so the form must never change.
"""

import os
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

"""Remembers which host paths have continued on another host.

A move or a failover leaves the old files in place, and a directory has no label that could show that they are
outdated. A swarm that is restored from an earlier backup learns it only from these marks.
"""

from pathlib import Path

import msgspec

from pyswarm.agent.volumes.paths.names import key_of
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import remove_durably, write_durably
from pyswarm.common.types.copies import MovedAway


class MovedAwayMarks:
    """Keeps one file for each marked path in ``directory``."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def get(self, path: str) -> MovedAway | None:
        """Returns the mark of a path, or None if it has none."""
        try:
            return msgspec.json.decode(self._file(path).read_bytes(), type=MovedAway)
        except (FileNotFoundError, *UNREADABLE_DATA):
            return None

    def put(self, path: str, mark: MovedAway) -> None:
        """Marks a path durably, unless it has the mark of a later move, which a restored swarm may not know."""
        present = self.get(path)
        if present is None or (present != mark and present.at <= mark.at):
            for directory in (self._directory.parent, self._directory):
                directory.mkdir(mode=0o700, parents=True, exist_ok=True)
            write_durably(self._file(path), msgspec.json.encode(mark))

    def remove(self, path: str) -> None:
        """Removes the mark of a path that gets current data again."""
        if strict_path.exists(self._file(path)):
            remove_durably(self._file(path))

    def _file(self, path: str) -> Path:
        return self._directory / f"{key_of(path)}.moved-away"
